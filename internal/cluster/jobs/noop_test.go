package jobs

import (
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestLostBucketsAreNotReportedAsBalanced(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	apply := func(next topology.Topology, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		top = next
	}
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.Join(topology.Node{ID: 3, Weight: 1}))
	apply(top.Attach(2, 3))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = topology.ReplicaSet{Epoch: top.Epoch, Replicas: top.ReplicaSets[b].Joining}
	}
	c := topology.Change{Kind: topology.KindRebalance}
	if reason := describeNoOp(&top, c, nil); reason != "the cluster is already balanced; nothing to do" {
		t.Errorf("%q", reason)
	}
	for _, id := range []kv.NodeID{2, 3} {
		apply(top.StartNewIncarnation(id))
	}
	if reason := describeNoOp(&top, c, nil); top.CountLost() != 16 || !strings.HasPrefix(reason, "16 buckets have permanently lost their quorum and cannot move; 'unkai rebalance --give-up-lost' ") {
		t.Errorf("%d are lost: %q", top.CountLost(), reason)
	}
}
