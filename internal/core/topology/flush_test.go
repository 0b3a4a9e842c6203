package topology

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

func newFlushTopology(t *testing.T) *Topology {
	return reload(t)(New(7, 16, 1, 1, 1, Node{ID: 1, Weight: 1}), nil)
}

// reload returns a function that passes the result of a change through its encoding.
func reload(t *testing.T) func(Topology, error) *Topology {
	return func(next Topology, err error) *Topology {
		t.Helper()
		if err := errors.Join(err, next.Seal()); err != nil {
			t.Fatal(err)
		}
		decoded, err := Decode(next.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return decoded
	}
}

// A key's flush epoch is that of the last flush that covered it, whatever happens to namespaces.
func TestFlushEpochMatchesModel(t *testing.T) {
	names := []string{"a", "aa", "aab", "ab", "abb", "b", "ba", "c"}
	top, want := newFlushTopology(t), map[string]kv.Epoch{}
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		prefix := names[r.IntN(len(names))]
		_, isNamespace := top.findPrefix([]byte(prefix))
		switch choice := r.IntN(20); {
		case choice == 0:
			top, prefix = reload(t)(top.Flush(), nil), ""
		case choice < 12:
			top = reload(t)(top.FlushKeys(FlushScope{Prefix: []byte(prefix)}, 0))
			if top.Route(3).Epoch != top.Epoch {
				t.Fatal("the flush did not fence the buckets")
			}
		case isNamespace:
			top, prefix = reload(t)(top.RemoveNamespace([]byte(prefix), 0)), "none"
		default:
			top, prefix = reload(t)(top.SetNamespace([]byte(prefix), 1, 1, 0)), "none"
		}
		for _, key := range names {
			if strings.HasPrefix(key, prefix) {
				want[key] = top.Epoch
			}
			if e := want[key]; top.IsFlushed([]byte(key), e) || e > 0 && !top.IsFlushed([]byte(key), e-1) {
				t.Fatalf("%s has flush epoch %d, want %d", key, top.FlushEpochOf([]byte(key)), e)
			}
		}
	}
}

func TestDelayedFlushesAreIndependent(t *testing.T) {
	a, b := []byte("a"), []byte("b")
	top := newFlushTopology(t)
	top = reload(t)(top.FlushKeys(FlushScope{Prefix: a}, 10))
	top = reload(t)(top.FlushKeys(FlushScope{Prefix: b}, 30))
	top = reload(t)(top.FlushKeys(FlushScope{Prefix: a}, 20)) // Replaces the first
	top = reload(t)(top.Flush(), nil)
	top = reload(t)(top.FlushKeys(FlushScope{}, 40))
	if _, isDue := top.RunDueFlushes(19); isDue {
		t.Fatal("a replaced flush is due")
	}
	written := top.Epoch
	next, _ := top.RunDueFlushes(20)
	if top = reload(t)(next, nil); !top.IsFlushed(a, written) || top.IsFlushed(b, written) || top.NextFlushTime() != 30 {
		t.Fatalf("flushed %v, scheduled %v", top.FlushedPrefixes, top.ScheduledFlushes)
	}
	next, _ = top.RunDueFlushes(40)
	if top = reload(t)(next, nil); top.FlushEpoch != top.Epoch || top.NextFlushTime() != 0 {
		t.Fatalf("flush epoch %d, scheduled %v", top.FlushEpoch, top.ScheduledFlushes)
	}
}

func TestPrefixFlushLimits(t *testing.T) {
	full := newFlushTopology(t).cloneNext()
	full.PrefixFlushEpoch = full.Epoch
	for i := range MaxPrefixFlushes {
		full.FlushedPrefixes = append(full.FlushedPrefixes, FlushedPrefix{Prefix: fmt.Appendf(nil, "%0250d", i), Epoch: full.Epoch})
	}
	top := reload(t)(full, nil)
	for prefix, want := range map[string]bool{"": true, "new": false, "0": true, fmt.Sprintf("%0250d", 7): true} {
		if _, err := top.FlushKeys(FlushScope{Prefix: []byte(prefix)}, 0); (err == nil) != want {
			t.Errorf("flush of %q: %v", prefix, err)
		}
	}
}

// The sweeper waits while a flush may be amended. A delayed flush is never confirmed, so it must not cause a wait.
func TestOnlyUnconfirmedImmediateFlushIsAwaited(t *testing.T) {
	for _, isDelayed := range []bool{false, true} {
		for confirmed := kv.Epoch(4); confirmed <= 6; confirmed++ {
			var v View
			v.WriteBounds = []causal.SeatBound{{Epoch: confirmed}}
			flush := causal.Flush{Epoch: 5}
			if isDelayed {
				flush.Late.AnySeatFrom = 1
			}
			want := !isDelayed && confirmed < flush.Epoch
			if got := v.AwaitsConfirmation(flush); got != want {
				t.Errorf("%+v, confirmed in epoch %d: got %t", flush, confirmed, got)
			}
		}
	}
}

// For each combination of due times, exactly the flushes that are due run. The time 0 means that none is scheduled.
func TestDueFlushesRun(t *testing.T) {
	keys := [][]byte{[]byte("a"), []byte("b"), []byte("other")}
	for combination := range int64(27) {
		due := []int64{combination % 3, combination / 3 % 3, combination / 9} // Of "a", "b" and all keys
		top := clusterOf(1, "1")
		top.FlushAt = due[2]
		for i, at := range due[:2] {
			if at != 0 {
				top = must(t)(top.FlushKeys(FlushScope{Prefix: keys[i]}, at))
			}
		}
		for now := range int64(3) {
			isDue := func(at int64) bool { return 0 < at && at <= now }
			next, ok := top.RunDueFlushes(now)
			if ok != slices.ContainsFunc(due, isDue) {
				t.Fatalf("due at %v: a flush ran at %d: %t", due, now, ok)
			}
			if !ok {
				next = top
			}
			next = *sealed(t, next)
			var wantNext int64
			for i, at := range due {
				if next.IsFlushed(keys[i], top.Epoch) != (isDue(at) || isDue(due[2])) {
					t.Errorf("due at %v: wrong result for %q at %d", due, keys[i], now)
				}
				if at > now {
					wantNext = min(at, cmp.Or(wantNext, at))
				}
			}
			if got := next.NextFlushTime(); got != wantNext {
				t.Errorf("due at %v: the next flush after %d is at %d, want %d", due, now, got, wantNext)
			}
		}
	}
}

// A flush that adds no entry is allowed above the limit.
func TestCheckPrefixFlushCountsEntries(t *testing.T) {
	top := clusterOf(1, "1")
	top = must(t)(top.FlushKeys(FlushScope{Prefix: []byte("aa")}, 0))
	top = must(t)(top.FlushKeys(FlushScope{Prefix: []byte("b")}, 5))
	for _, test := range []struct {
		prefix string
		at     int64
		limit  int
		want   error
	}{
		{"c", 0, 3, nil},
		{"c", 0, 2, ErrTooManyPrefixFlushes},
		{"a", 5, 2, ErrTooManyPrefixFlushes},
		{"a", 0, 1, nil},
		{"b", 0, 1, nil},
		{"b", 7, 1, nil},
	} {
		err := top.CheckFlush(FlushScope{Prefix: []byte(test.prefix)}, test.at, test.limit)
		if !errors.Is(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
