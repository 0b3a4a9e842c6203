package controller

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// A reachable node that has not reported may have clients. An unreachable node has none.
func TestSummarizeClients(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= 3; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	isReachable := func(id kv.NodeID) bool { return id != 3 }
	for _, c := range []struct {
		reports                map[kv.Seat]*TransferProgress
		clients, missingReport bool
	}{
		{map[kv.Seat]*TransferProgress{1: {}}, false, true},
		{map[kv.Seat]*TransferProgress{1: {}, 2: {}}, false, false},
		{map[kv.Seat]*TransferProgress{1: {HasClients: true}}, true, true},
		{map[kv.Seat]*TransferProgress{1: {}, 2: {HasClients: true}}, true, false},
	} {
		clients, missingReport, unreachable := summarizeClients(&top, c.reports, isReachable)
		if clients != c.clients || missingReport != c.missingReport || !slices.Equal(unreachable, []kv.NodeID{3}) {
			t.Errorf("%v: clients %v, missing report %v, unreachable %v", c.reports, clients, missingReport, unreachable)
		}
	}
}

// Detaching a dead node is a rebuild. An attach is not, even while an old replica restarts.
func TestIsRebuildJob(t *testing.T) {
	top := topologytest.New(topologytest.Shape{ClusterID: 1, Nodes: 5, Attached: 4})
	for kind, id := range map[topology.ChangeKind]kv.NodeID{topology.KindDetach: 4, topology.KindAttach: 5} {
		job := topologytest.Seal(top.StartJob(topology.Change{Kind: kind, Nodes: []kv.NodeID{id}}, nil, 1))
		if got, want := isRebuildJob(job, []kv.NodeID{4}), kind == topology.KindDetach; got != want {
			t.Errorf("%s while node 4 is down: got %v, want %v", kind, got, want)
		}
	}
}
