package ring_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// In clusters of 3 to 20 nodes with N=3, changing one node moves at most 1.1 times the minimum and
// leaves every node within 5% of its share.
func TestSingleNodeChanges(t *testing.T) {
	const buckets, n = 1024, 3
	for size := 3; size <= 20; size++ {
		var nodes []ring.Node
		for i := range size + 1 {
			nodes = append(nodes, ring.Node{ID: nodeID(i), Weight: 1})
		}
		before := ring.PlaceBuckets(buckets, n, nodes[:size], nil)
		for _, c := range []struct {
			name string
			to   []ring.Node
		}{{"attach", nodes}, {"detach", nodes[1:size]}, {"replace", nodes[1:]}} {
			if len(c.to) < n {
				continue // Too few nodes for three replicas
			}
			after := ring.PlaceBuckets(buckets, n, c.to, before)
			oldCounts, newCounts := countByNode(before), countByNode(after)
			minMoves := 0
			for _, node := range c.to {
				minMoves += max(0, newCounts.replicas[node.ID]-oldCounts.replicas[node.ID])
				checkShare(t, c.name, len(c.to), newCounts.replicas[node.ID], buckets*n, node.ID)
			}
			if got := countMoves(before, after); 10*got > 11*minMoves {
				t.Errorf("%s, %d nodes before: %d replicas move, but the minimum is %d", c.name, size, got, minMoves)
			}
		}
	}
}

func checkShare(t *testing.T, name string, nodes, got, total int, id kv.NodeID) {
	t.Helper()
	ideal := float64(total) / float64(nodes)
	if off := float64(got)/ideal - 1; off > 0.05 || off < -0.05 {
		t.Errorf("%s, %d nodes after: node %v holds %d replicas, its share is %.1f", name, nodes, id, got, ideal)
	}
}
