package integration_test

import (
	"fmt"
	"sync/atomic"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/store/storetest"
)

// fillableStore rejects every write once it is full.
type fillableStore struct {
	store.Engine
	full atomic.Bool
}

func (s *fillableStore) Write(w *store.Write) {
	if !s.full.Load() {
		s.Engine.Write(w)
		return
	}
	w.Err = store.ErrFull
	w.Callback.WriteDone(w)
}

func (s *fillableStore) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(s, b, entries, skipped, w)
}

// A full replica rejects the set but can answer the get that follows it in the same packet.
func TestPipelinedReadSeesWriteThatFailedOver(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		engine, err := memory.Open(memory.Config{Buckets: 64})
		if err != nil {
			t.Fatal(err)
		}
		disk := &fillableStore{Engine: engine}
		first := startWith(t, func(c *node.Config) { c.R, c.W = 1, 1 })
		all := []*node.Node{first, startWith(t, withDefaults, first.PeerAddr()), startWith(t, func(c *node.Config) { c.Engine = disk }, first.PeerAddr())}
		awaitSettled(t, len(all), all...)
		disk.full.Store(true)
		for n, at := range all {
			c := dial(t, at)
			for i := range 30 {
				stored := c.roundTrip(fmt.Sprintf("set k%d 0 0 1\r\n%d\r\nmg k%d f\r\nget k%d\r\n", i, n, i, i))
				if meta := c.roundTrip(""); stored != "STORED" || meta != "HD f0" {
					t.Fatalf("node %d, key %d: got %q and %q", n, i, stored, meta)
				}
				if _, value, _ := c.roundTrip(""), c.roundTrip(""), c.roundTrip(""); value != fmt.Sprint(n) {
					t.Fatalf("node %d, key %d: read %q after storing %d", n, i, value, n)
				}
			}
		}
	})
}
