package node_test

import (
	"sync"
	"testing"
	"time"

	"unkai"
	"unkai/internal/node"
)

// More nodes than judge each other by their connections alone form a cluster when they start at
// once, and know who has left, and who is back.
func TestCrowd(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const many = 18
		dirs, all := make([]string, many), make([]*node.Node, many)
		for i := range dirs {
			dirs[i] = t.TempDir()
		}
		all[0] = member(t, node.StoreMemory, dirs[0])
		var started sync.WaitGroup
		for i := 1; i < many; i++ {
			started.Go(func() { all[i] = member(t, node.StoreMemory, dirs[i], all[0].PeerAddr()) })
		}
		started.Wait()
		if t.Failed() {
			return
		}
		settled(t, many, all...)
		dial(t, all[0]).fill(0, 50)
		known := func(what string, away unkai.NodeID) {
			t.Helper()
			until := time.Now().Add(patience)
			for _, n := range all {
				for _, o := range all {
					for n.ID() != away && n.Reachable(o.ID()) == (o.ID() == away) {
						if time.Now().After(until) {
							t.Fatalf("%s: node %v does not know", what, n.ID())
						}
						time.Sleep(20 * time.Millisecond)
					}
				}
			}
		}
		known("all are there", 0)
		last := all[many-1]
		stop(t, last)
		known("one has left", last.ID())
		all[many-1] = member(t, node.StoreMemory, dirs[many-1])
		known("it is back", 0)
		for _, n := range all {
			dial(t, n).check(50)
		}
	})
}
