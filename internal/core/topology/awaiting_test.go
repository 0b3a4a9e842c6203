package topology_test

import (
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Only a refilled node awaits replicas, and it does so until its last bucket has migrated.
func TestIsAwaitingReplicas(t *testing.T) {
	checkEachWave := func(name string, top topology.Topology, refilled kv.NodeID) topology.Topology {
		if top.CountMigrating() == 0 {
			t.Fatalf("%s: no bucket migrates", name)
		}
		for ; top.CountMigrating() > 0; top = top.AdvanceMigrations(allBuckets(top), allBuckets(top), top.Buckets/4, nil) {
			if err := top.Seal(); err != nil {
				t.Fatal(err)
			}
			for _, n := range top.AttachedNodes() {
				if got := top.IsAwaitingReplicas(n.ID); got != (n.ID == refilled) {
					t.Fatalf("%s, epoch %d: IsAwaitingReplicas(%v) = %v", name, top.Epoch, n.ID, got)
				}
			}
		}
		top = mustFinishJob(t, top, nil)
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		for _, id := range top.NodeIDs() {
			if top.IsAwaitingReplicas(id) {
				t.Fatalf("%s: node %v awaits replicas after the migration", name, id)
			}
		}
		return top
	}
	top, wiped := newClusterWithWipedNode(t, rand.New(rand.NewPCG(1, 1)), 5, 0)
	top = checkEachWave("new incarnation", mustStartJob(t, top, attachChange(wiped)), wiped)

	const spare = 99
	top = mustJoin(t, top, topology.Node{ID: spare, Weight: 1})
	if !top.IsAwaitingReplicas(spare) {
		t.Error("an empty node does not await replicas")
	}
	replace := topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{wiped, spare}}
	top = checkEachWave("replace", mustStartJob(t, top, replace), spare)
	checkEachWave("detach", mustStartJob(t, top, detachChange(spare)), 0)
}
