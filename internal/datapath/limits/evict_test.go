package limits

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// A limiter reads nothing while the cache is within its limit. If the counters report an excess that
// no key explains, it searches more and more rarely.
func TestLimiterGoesIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const others = 1000
		s, _ := newCountingStore(t)
		s.add("other:", others, func(i int) int64 { return int64(i%2) * 1e6 })
		top := topology.New(1, testBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top.RaisedLevel = topology.MaxFeatureLevel
		top, err := top.UpdateNamespace([]byte("cache:"), topology.NamespaceUpdate{MaxBytes: new(int64(100)), Evict: new(true)}, 0)
		if err != nil || top.Seal() != nil {
			t.Fatal(err)
		}
		var size atomic.Int64
		l := New(Config{
			Self: 1, Topology: func() *topology.Topology { return &top }, Engine: s, Earliest: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler),
			NamespaceBytes: func([]byte) replica.LocalBytes {
				return replica.LocalBytes{Bytes: size.Load(), Buckets: testBuckets, Complete: true}
			},
			Route: func(b *unkai.Batch) { panic("deleting " + string(b.Ops[0].Key)) },
		})
		readsDuring := func(d time.Duration) int {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			s.read = 0
			l.Run(ctx)
			return s.read
		}
		size.Store(90)
		if n := readsDuring(time.Minute); n != 0 {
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
