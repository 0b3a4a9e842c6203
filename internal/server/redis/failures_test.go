package redis

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// Failed writes are reported among many reads, unless they are the client's own mistakes.
func TestOnlyFailuresOfTheServerAreFindings(t *testing.T) {
	for failure, want := range map[error]string{
		errors.New("unknown cause"):          "5 of 5 writes (100%) failed in the last 5s, most often with: unknown cause",
		frontend.PermissionError("no write"): "",
		hashtag.ErrTooLarge:                  "",
		errTooMuchWork:                       "",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t)
			s.setIntercept(func(op *kv.Op) *kv.Result {
				if op.Kind == kv.Get {
					return nil
				}
				return &kv.Result{Status: kv.Failed, Err: failure}
			})
			c := s.pipe()
			for range 5 {
				c.Want(strings.Repeat("GET k; ", 100)+"NOSUCHCOMMAND; SET k v", "-...")
				time.Sleep(time.Second)
			}
			got := ""
			for _, f := range s.front.ListFindings() {
				got += f.Fact
			}
			if got != want {
				t.Errorf("%v: got %q, want %q", failure, got, want)
			}
		})
	}
}
