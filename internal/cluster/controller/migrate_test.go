package controller

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// A reachable node that has not reported may have clients. An unreachable node has none.
func TestSummarizeClients(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for id := unkai.NodeID(2); id <= 3; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	isReachable := func(id unkai.NodeID) bool { return id != 3 }
	for _, c := range []struct {
		reports                map[unkai.Seat]*TransferProgress
		clients, missingReport bool
	}{
		{map[unkai.Seat]*TransferProgress{1: {}}, false, true},
		{map[unkai.Seat]*TransferProgress{1: {}, 2: {}}, false, false},
		{map[unkai.Seat]*TransferProgress{1: {HasClients: true}}, true, true},
		{map[unkai.Seat]*TransferProgress{1: {}, 2: {HasClients: true}}, true, false},
	} {
		clients, missingReport, unreachable := summarizeClients(&top, c.reports, isReachable)
		if clients != c.clients || missingReport != c.missingReport || !slices.Equal(unreachable, []unkai.NodeID{3}) {
			t.Errorf("%v: clients %v, missing report %v, unreachable %v", c.reports, clients, missingReport, unreachable)
		}
	}
}

// Detaching a dead node is a rebuild. An attach is not, even while an old replica restarts.
func TestIsRebuildJob(t *testing.T) {
	top := topologytest.New(topologytest.Shape{ClusterID: 1, Nodes: 5, Attached: 4})
	for kind, id := range map[topology.ChangeKind]unkai.NodeID{topology.KindDetach: 4, topology.KindAttach: 5} {
		job := topologytest.Seal(top.StartJob(topology.Change{Kind: kind, Nodes: []unkai.NodeID{id}}, nil, 1))
		if got, want := isRebuildJob(job, []unkai.NodeID{4}), kind == topology.KindDetach; got != want {
			t.Errorf("%s while node 4 is down: got %v, want %v", kind, got, want)
		}
	}
}
