package homing

import (
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/homenode"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

func TestMayChange(t *testing.T) {
	var top topology.Topology
	top.Managers = []kv.NodeID{1, 2, 3}
	top.HomeNode = 1
	for name, test := range map[string]struct {
		states [3]nodestate.State
		want   bool
	}{
		"all healthy":       {want: true},
		"home node down":    {[3]nodestate.State{0: nodestate.Down}, true},
		"home node slow":    {[3]nodestate.State{0: nodestate.Slow}, false},
		"other node slow":   {[3]nodestate.State{1: nodestate.Slow}, true},
		"a stalled node":    {[3]nodestate.State{1: nodestate.Stalled}, false},
		"two managers down": {[3]nodestate.State{1: nodestate.Down, 2: nodestate.Down}, false},
	} {
		var list []nodestate.Peer
		for i, state := range test.states {
			list = append(list, nodestate.Peer{ID: top.Managers[i], State: state})
		}
		if got := mayChange(&top, nodestate.New(nil, list), nil); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	healthy := nodestate.New(nil, []nodestate.Peer{{ID: 1}, {ID: 2}, {ID: 3}})
	for kind, want := range map[*finding.Kind]bool{finding.DirectoryUnwritable: false, finding.LinkBroken: true} {
		faults := api.ClusterFaults{3: {Findings: []api.Finding{kind.New("")}}}
		if got := mayChange(&top, healthy, faults); got != want {
			t.Errorf("%s: got %t", kind.Code, got)
		}
	}
}

func TestSampleNeedsEveryRunningMember(t *testing.T) {
	type poll = map[kv.NodeID]*counts
	first, second := poll{1: {Own: 10}, 2: {Others: 10}}, poll{1: {Own: 30}, 2: {Others: 40}}
	missed := poll{1: {Own: 20}, 2: nil}
	for name, test := range map[string]struct {
		previous, current poll
		want              homenode.Sample
	}{
		"all respond":         {first, second, homenode.Sample{Own: 20, Others: 30}},
		"one is down":         {first, poll{1: {Own: 30}}, homenode.Sample{Own: 20}},
		"one misses a poll":   {previous: first, current: missed},
		"one missed the last": {previous: missed, current: second},
		"one has restarted":   {previous: first, current: poll{1: {Own: 30}, 2: {Others: 1}}},
	} {
		if got := subtractCounts(test.current, test.previous); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}
