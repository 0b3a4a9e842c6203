package frontend

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
)

type failingLister struct{ err error }

func (l failingLister) ListPage(context.Context, *kv.List) (kv.Page, error) {
	return kv.Page{}, l.err
}

func (l failingLister) EstimateCount(context.Context, [][]byte) (kv.Count, error) {
	return kv.Count{}, l.err
}

func TestListingsAndFlushesAreMetered(t *testing.T) {
	calls := map[string]func(*Server, error){
		"page":  func(s *Server, _ error) { _, _ = s.Lister().ListPage(t.Context(), &kv.List{}) },
		"count": func(s *Server, _ error) { _, _ = s.Lister().EstimateCount(t.Context(), nil) },
		"flush": func(s *Server, _ error) { _ = s.runFlush(bulkdelete.FlushRequest{}) },
	}
	for err, want := range map[error]bool{
		nil:                            false,
		errors.New("too few replicas"): true,
		fmt.Errorf("%w: no index", kv.ErrQuestion): false,
		context.Canceled: false,
	} {
		for name, call := range calls {
			synctest.Test(t, func(t *testing.T) {
				flush := func(context.Context, bulkdelete.FlushRequest) error { return err }
				s := newServer(Config{Lister: failingLister{err}, Flush: flush})
				for range 5 {
					call(s, err)
					time.Sleep(time.Second)
				}
				if findings := s.listFailures(); s.IsFailing() != want || (len(findings) == 1) != want {
					t.Errorf("%s with the error %v: got %v, want a finding: %v", name, err, findings, want)
				}
			})
		}
	}
}
