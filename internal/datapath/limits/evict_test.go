package limits

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// newCacheTopology returns a Config.Topology with one node and the cache namespace "cache:".
// The namespace has no size limit if maxBytes is nil.
func newCacheTopology(t *testing.T, maxBytes *int64) func() *topology.View {
	t.Helper()
	top := topology.New(1, testBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top, err := top.UpdateNamespace([]byte("cache:"), topology.NamespaceUpdate{MaxBytes: maxBytes, Evict: new(true)}, 0)
	if err == nil {
		err = top.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() *topology.View { return &top.View }
}

// A limiter reads the keys once while the cache is within its limit. If the counters report an excess that
// no key explains, it searches more and more rarely.
func TestLimiterGoesIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const others = 1000
		s, _ := newCountingStore(t)
		s.add("other:", others, func(i int) int64 { return int64(i%2) * 1e6 })
		var size atomic.Int64
		l := New(Config{
			Self: 1, Topology: newCacheTopology(t, new(int64(100))), Engine: s, Earliest: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler),
			NamespaceBytes: func([]byte) replica.LocalBytes {
				return replica.LocalBytes{Bytes: size.Load(), Buckets: testBuckets}
			},
			Route: func(b *kv.Batch) { panic("deleting " + string(b.Ops[0].Key)) },
		})
		readsDuring := func(d time.Duration) int {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			s.read = 0
			l.Run(ctx)
			return s.read
		}
		size.Store(90)
		if n := readsDuring(time.Minute); n != others {
			t.Errorf("read %d entries within the limit", n)
		}
		size.Store(200)
		if n := readsDuring(time.Minute); n < others {
			t.Errorf("read only %d entries above the limit", n)
		}
		if n := readsDuring(10 * time.Minute); n > 20*others {
			t.Errorf("read %d entries in ten minutes", n)
		}
	})
}

// nearlyFullStore reports that its records fill 95 % of its limit.
type nearlyFullStore struct {
	*countingStore
	initialBytes int64
}

func (s *nearlyFullStore) Stats() store.Stats {
	return store.Stats{Bytes: s.countingStore.Stats().Bytes, UsedBytes: s.initialBytes, LimitBytes: s.initialBytes * 100 / 95}
}

// A nearly full store evicts live keys only if removing expired keys does not free enough space.
func TestExpiredKeysAreRemovedBeforeEviction(t *testing.T) {
	for expired, wantsEviction := range map[int]bool{2000: false, 50: true} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newCountingStore(t)
			s.add("cache:", 2000, func(i int) int64 { return 1e6 + int64(i) })
			cacheBytes := s.Stats().Bytes
			s.add("other:", expired, func(i int) int64 { return 1000 + int64(i) })
			l := New(Config{
				Self: 1, Topology: newCacheTopology(t, nil), Engine: &nearlyFullStore{s, s.Stats().Bytes},
				Earliest: func() int64 { return 1e5 }, OnEvict: func([]byte) {}, Log: slog.New(slog.DiscardHandler),
				NamespaceBytes: func([]byte) replica.LocalBytes {
					return replica.LocalBytes{Bytes: cacheBytes, Buckets: testBuckets}
				},
				Route: func(b *kv.Batch) {
					op, res := &b.Ops[len(b.Results)], kv.Result{Status: kv.Miss}
					if s.remove(op.Key); op.Evict {
						res.Status, cacheBytes = kv.OK, cacheBytes-int64(len(op.Key))
					} else {
						expired--
					}
					b.Results = append(b.Results, res)
				},
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			l.Run(ctx)
			if n := l.Evictions(); n > 0 != wantsEviction || n > 0 && expired > 0 {
				t.Errorf("%d keys were evicted, and %d expired keys remain", n, expired)
			}
		})
	}
}

// With W=1, a coordinator responds before this replica has the tombstone. A pass that took this for a
// failure would back off, and so reject the write that waits for the space.
func TestPassWaitsForLateTombstones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newCountingStore(t)
		s.add("cache:", 1, func(int) int64 { return 1000 })
		l := New(Config{Self: 1, Topology: newCacheTopology(t, nil), Engine: s, Route: func(b *kv.Batch) {
			time.AfterFunc(time.Millisecond, func() { s.remove(b.Ops[0].Key) })
			b.Results = append(b.Results, kv.Result{Status: kv.Miss})
		}})
		freed := l.freeSpace(l.currentPlan(), &l.expired, 1, search{expiredOnly: true, now: 1e5, matches: func([]byte) bool { return true }})
		if freed == 0 || l.expired.isBackingOff() {
			t.Errorf("the pass freed %d bytes, and backs off: %v", freed, l.expired.isBackingOff())
		}
	})
}

// remove replaces a key that add has stored with a tombstone.
func (s *countingStore) remove(key []byte) {
	_, digits, _ := strings.Cut(string(key), ":")
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	hash := n * 0x9e3779b97f4a7c15
	s.Write(&store.Write{
		Bucket: kv.Bucket(hash >> 60), Hash: hash, Key: key, ExpectedBallot: 1, ExpectedPromise: 1, Callback: s,
		Record: store.Record{Ballot: 2, Promise: 2, Epoch: 1, Tombstone: true},
	})
}
