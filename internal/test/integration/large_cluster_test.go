package integration_test

import (
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
)

// A cluster large enough to need gossip for failure detection forms when its nodes start
// concurrently. Every node notices when one leaves and returns.
func TestLargeClusterDetectsFailures(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const size = 18
		dirs, all := make([]string, size), make([]*node.Node, size)
		for i := range dirs {
			dirs[i] = t.TempDir()
		}
		all[0] = startMember(t, node.StoreMemory, dirs[0])
		var started sync.WaitGroup
		for i := 1; i < size; i++ {
			started.Go(func() { all[i] = startMember(t, node.StoreMemory, dirs[i], all[0].PeerAddr()) })
		}
		started.Wait()
		if t.Failed() {
			return
		}
		awaitSettled(t, size, all...)
		dial(t, all[0]).fillKeys(0, 50)
		awaitLiveness := func(what string, down kv.NodeID) {
			t.Helper()
			until := time.Now().Add(testTimeout)
			for _, n := range all {
				for _, o := range all {
					for n.ID() != down && n.Reachable(o.ID()) == (o.ID() == down) {
						if time.Now().After(until) {
							t.Fatalf("%s: node %v has not noticed", what, n.ID())
						}
						time.Sleep(20 * time.Millisecond)
					}
				}
			}
		}
		awaitLiveness("all nodes are up", 0)
		last := all[size-1]
		stop(t, last)
		awaitLiveness("one has left", last.ID())
		all[size-1] = startMember(t, node.StoreMemory, dirs[size-1])
		awaitLiveness("it is back", 0)
		for _, n := range all {
			dial(t, n).checkKeys(50)
		}
	})
}
