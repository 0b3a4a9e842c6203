package activity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/kv"
)

func TestSlowLogKeepsNewestOperations(t *testing.T) {
	var s SlowLog
	if s.Threshold() != defaultSlowThreshold || len(s.Recent()) != 0 {
		t.Errorf("new log has threshold %v and entries %v", s.Threshold(), s.Recent())
	}
	key := make([]byte, 0, 8)
	for i := range MaxSlowOps + 3 {
		key = fmt.Appendf(key[:0], "%d", i) // Record must copy the key
		r := kv.Result{Status: kv.InDoubt, Err: errors.New("cut off")}
		s.Record(&kv.Op{Kind: kv.Set, Key: key}, &r, time.Second, Timings{Queue: int64(i)})
		if !r.Noted || !AnyLogged([]kv.Result{{}, r}) {
			t.Error("the result is not marked as logged")
		}
	}
	all := s.Recent()
	if len(all) != MaxSlowOps {
		t.Fatalf("got %d entries, want MaxSlowOps", len(all))
	}
	for i, o := range all {
		if n := MaxSlowOps + 2 - i; string(o.Key) != fmt.Sprint(n) || o.Queue != int64(n) || o.Kind != "set" || o.Duration != 1000 || !o.InDoubt || o.Error != "cut off" {
			t.Errorf("%d: %+v", i, o)
		}
	}
	if s.SetThreshold(time.Millisecond); s.Threshold() != time.Millisecond {
		t.Error(s.Threshold())
	}
}

func TestSlowAndFailedListingsAreLogged(t *testing.T) {
	var s SlowLog
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	errBusy := errors.New("busy")
	query := &kv.List{Prefixes: [][]byte{[]byte("cart:a"), []byte("cart:bb")}, Where: []string{"user=joe"}}
	s.RecordListing(t.Context(), query, time.Millisecond, Timings{}, nil)
	s.RecordListing(t.Context(), query, time.Millisecond, Timings{}, kv.ErrQuestion)
	s.RecordListing(ended, query, time.Millisecond, Timings{}, errBusy)
	s.RecordListing(t.Context(), query, time.Second, Timings{}, nil)
	s.RecordListing(t.Context(), &kv.List{}, 0, Timings{}, errBusy)
	var got []string
	for _, op := range s.Recent() {
		got = append(got, fmt.Sprintf("%s %q %d %s", op.Kind, op.Key, op.Duration, op.Error))
	}
	if want := []string{`list "" 0 busy`, `query "cart:" 1000 `}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
