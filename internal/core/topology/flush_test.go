package topology

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
)

func newFlushTopology(t *testing.T, level int) *Topology {
	top := New(7, 16, 1, 1, 1, Node{ID: 1, Weight: 1})
	top.RaisedLevel = level
	return reload(t)(top, nil)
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
	top, want := newFlushTopology(t, PrefixFlushLevel), map[string]unkai.Epoch{}
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		prefix := names[r.IntN(len(names))]
		_, isNamespace := top.findPrefix([]byte(prefix))
		switch choice := r.IntN(20); {
		case choice == 0:
			top, prefix = reload(t)(top.Flush(), nil), ""
		case choice < 12:
			top = reload(t)(top.FlushPrefix([]byte(prefix), 0))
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
	top := newFlushTopology(t, PrefixFlushLevel)
	top = reload(t)(top.FlushPrefix(a, 10))
	top = reload(t)(top.FlushPrefix(b, 30))
	top = reload(t)(top.FlushPrefix(a, 20)) // Replaces the first
	top = reload(t)(top.Flush(), nil)
	top = reload(t)(top.ScheduleFlush(40), nil)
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
	if _, err := newFlushTopology(t, PrefixFlushLevel-1).FlushPrefix([]byte("a"), 0); !errors.Is(err, ErrPrefixFlushUnsupported) {
		t.Errorf("below the feature level: %v", err)
	}
	full := newFlushTopology(t, PrefixFlushLevel).cloneNext()
	full.PrefixFlushEpoch = full.Epoch
	for i := range MaxPrefixFlushes {
		full.FlushedPrefixes = append(full.FlushedPrefixes, FlushedPrefix{Prefix: fmt.Appendf(nil, "%0250d", i), Epoch: full.Epoch})
	}
	top := reload(t)(full, nil)
	for prefix, want := range map[string]bool{"": false, "new": false, "0": true, fmt.Sprintf("%0250d", 7): true} {
		if _, err := top.FlushPrefix([]byte(prefix), 0); (err == nil) != want {
			t.Errorf("flush of %q: %v", prefix, err)
		}
	}
}

// The sweeper waits while a flush may be amended. A delayed flush is never confirmed, so it must not cause a wait.
func TestOnlyUnconfirmedImmediateFlushIsAwaited(t *testing.T) {
	for _, level := range []int{FlushBoundsLevel - 1, FlushBoundsLevel} {
		for _, isDelayed := range []bool{false, true} {
			for confirmed := unkai.Epoch(4); confirmed <= 6; confirmed++ {
				var v View
				v.RaisedLevel, v.WriteBounds = level, []causal.SeatBound{{Epoch: confirmed}}
				flush := causal.Flush{Epoch: 5}
				if isDelayed {
					flush.Late.AnySeatFrom = 1
				}
				want := level == FlushBoundsLevel && !isDelayed && confirmed < flush.Epoch
				if got := v.AwaitsConfirmation(flush); got != want {
					t.Errorf("level %d, %+v, confirmed in epoch %d: got %t", level, flush, confirmed, got)
				}
			}
		}
	}
}
