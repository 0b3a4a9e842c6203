package homing

import (
	"testing"

	"unkai"
	"unkai/internal/core/peers"
	"unkai/internal/core/topology"
)

func TestMayChange(t *testing.T) {
	var top topology.Topology
	top.RaisedLevel = topology.HomeNodeLevel
	top.Managers = []unkai.NodeID{1, 2, 3}
	top.HomeNode = 1
	for name, test := range map[string]struct {
		states [3]peers.State
		want   bool
	}{
		"all healthy":       {want: true},
		"home node down":    {[3]peers.State{0: peers.Down}, true},
		"home node slow":    {[3]peers.State{0: peers.Slow}, false},
		"other node slow":   {[3]peers.State{1: peers.Slow}, true},
		"a stalled node":    {[3]peers.State{1: peers.Stalled}, false},
		"two managers down": {[3]peers.State{1: peers.Down, 2: peers.Down}, false},
	} {
		var list []peers.Peer
		for i, state := range test.states {
			list = append(list, peers.Peer{ID: top.Managers[i], State: state})
		}
		if got := mayChange(&top, peers.New(nil, list)); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	top.RaisedLevel-- // COMPAT(0.8.0): The previous level has no home node
	if mayChange(&top, new(peers.View)) {
		t.Error("the home node may change at the previous feature level")
	}
}
