package topology_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A bootstrapped cluster is fully replicated and has no migrations.
func TestBootstrap(t *testing.T) {
	for size := 1; size <= 7; size++ {
		var others []topology.Node
		for id := 2; id <= size; id++ {
			others = append(others, topology.Node{ID: kv.NodeID(id), Weight: 1})
		}
		one := topology.New(7, 64, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top, err := one.Bootstrap(others...)
		if err != nil {
			t.Fatal(err)
		}
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		if len(top.AttachedNodes()) != size || top.CountMigrating() != 0 || top.HasPendingDeletes() {
			t.Errorf("%d nodes: %d attached, %d buckets are moving", size, len(top.AttachedNodes()), top.CountMigrating())
		}
		counts := map[kv.NodeID]int{}
		for b := range top.Buckets {
			members := top.Route(kv.Bucket(b)).Members
			if len(members) != min(size, 3) {
				t.Errorf("%d nodes: bucket %d is at %v", size, b, members)
			}
			for _, id := range members {
				counts[id]++
			}
		}
		for id, n := range counts {
			if even := 64 * min(size, 3) / size; n < even-1 || n > even+1 {
				t.Errorf("%d nodes: node %v holds %d buckets, want about %d", size, id, n, even)
			}
		}
	}
}
