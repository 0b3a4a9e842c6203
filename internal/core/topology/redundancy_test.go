package topology_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Only a job that gives a bucket more live replicas than it has is a rebuild.
func TestIsRebuilding(t *testing.T) {
	detach := topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{4}}
	for _, c := range []struct {
		name     string
		change   topology.Change
		down     kv.NodeID
		diskLost bool // of node 4
		want     bool
	}{
		{name: "detach a live node", change: detach},
		{name: "detach a dead node", change: detach, down: 4, want: true},
		{name: "refill a new incarnation", change: topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{4}}, diskLost: true, want: true},
		{name: "raise the replication factor", change: topology.Change{Kind: topology.KindReplicas, Replicas: 4}},
	} {
		top := growCluster(t, newSingleNode(t, 3, 2, 2), 2, 3, 4)
		top, err := top.RaiseFeatureLevel(topology.MaxFeatureLevel)
		if err == nil && c.diskLost {
			top, err = top.StartNewIncarnation(4)
		}
		if err != nil {
			t.Fatal(err)
		}
		isUp := func(id kv.NodeID) bool { return id != c.down }
		if top.IsRebuilding(isUp) {
			t.Errorf("%s: rebuilding before the job has started", c.name)
		}
		if top, err = top.StartJob(c.change, nil, 1); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if got := top.IsRebuilding(isUp); got != c.want {
			t.Errorf("%s: got %v while buckets are queued, want %v", c.name, got, c.want)
		}
		top = top.AdvanceMigrations(nil, nil, top.Buckets, nil)
		for _, b := range allBuckets(top) {
			if got, want := top.IsRebuildingBucket(b, isUp), c.want && len(top.ReplicaSets[b].Joining) > 0; got != want {
				t.Errorf("%s: got %v for bucket %d, want %v", c.name, got, b, want)
			}
		}
	}
}
