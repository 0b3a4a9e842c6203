package load

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestValuesAreVerified(t *testing.T) {
	var stored, buf []byte
	oneSlot := Client(func(_ context.Context, r Request, _ string, value []byte) ([]byte, error) {
		if r.Op == Set {
			if bytes.Equal(stored, value) {
				t.Error("a rewrite did not change the value")
			}
			stored = bytes.Clone(value)
		}
		return stored, nil
	})
	for _, c := range []struct {
		r  Request
		ok bool
	}{
		{Request{Op: Get, Key: 7, Size: 100}, false},
		{Request{Op: Set, Key: 7, Size: 100}, true},
		{Request{Op: Set, Key: 7, Size: 100}, true},
		{Request{Op: Get, Key: 7, Size: 100}, true},
		{Request{Op: Get, Key: 8, Size: 100}, false},
		{Request{Op: Get, Key: 7, Size: 101}, false},
	} {
		if err := oneSlot.Send(t.Context(), c.r, &buf); (err == nil) != c.ok {
			t.Errorf("%+v: got %v", c.r, err)
		}
	}
}

func TestFillSetsEachKeyOnce(t *testing.T) {
	var sets [14]atomic.Int32
	c := func(_ context.Context, r Request, _ string, _ []byte) ([]byte, error) {
		sets[r.Key].Add(1)
		return nil, nil
	}
	Run(t.Context(), []Client{c, c, c}, Fill(3, 13, func(key int) Request { return Request{Op: Set, Key: key, Size: 8} }), 0)
	for key := range sets {
		if n := sets[key].Load(); n > 1 || (n == 1) != (key >= 3 && key < 13) {
			t.Errorf("key %d was set %d times", key, n)
		}
	}
}

func TestResponsesAreCountedByOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outcomes, n := []error{nil, nil, ErrMiss, ErrConflict, errors.New("disk full")}, 0
		clients := []Client{func(context.Context, Request, string, []byte) ([]byte, error) {
			time.Sleep(time.Millisecond)
			n++
			return nil, outcomes[n%len(outcomes)]
		}}
		w := Random(Request{Op: Set, Size: 8}, 1)
		got, latencies := Run(t.Context(), clients, w, 50*time.Millisecond)
		want := Tally{Succeeded: 20, Missing: 10, Conflicts: 10, Rejected: 10, FirstRejection: "disk full"}
		if got != want || !slices.Equal(latencies, slices.Repeat([]time.Duration{time.Millisecond}, 20)) {
			t.Errorf("got %+v and latencies %v", got, latencies)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if Run(ctx, clients, w, time.Second); n > 51 {
			t.Errorf("a canceled run sent %d requests", n-50)
		}
	})
}
