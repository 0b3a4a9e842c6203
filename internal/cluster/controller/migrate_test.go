package controller

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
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
