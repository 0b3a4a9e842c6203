package eventual

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/topology"
)

// While all keys are strong, WatchPeers wakes up rarely. It assumes a failover when that ends.
func TestWatchIsIdleWithoutEventualKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n, allStrong := c.nodes[0], topology.New(42, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		var top atomic.Pointer[topology.Topology]
		var wakeups atomic.Int32
		top.Store(c.top)
		n.cfg.Topology = func() *topology.View {
			wakeups.Add(1)
			return &top.Load().View
		}
		go n.WatchPeers(t.Context())
		observe := func(current *topology.Topology) (int32, uint32) {
			top.Store(current)
			wakeups.Store(0)
			before := n.disruptionCount()
			time.Sleep(10 * time.Second)
			synctest.Wait()
			return wakeups.Load(), n.disruptionCount() - before
		}
		observe(c.top) // The first observation of the nodes is a disruption
		if woke, disruptions := observe(&allStrong); woke != 10 || disruptions != 0 {
			t.Errorf("strong keys: got %d wakeups and %d disruptions, want 10 and 0", woke, disruptions)
		}
		if woke, disruptions := observe(c.top); woke != 200 || disruptions != 1 {
			t.Errorf("always-writable keys: got %d wakeups and %d disruptions, want 200 and 1", woke, disruptions)
		}
	})
}
