package nodestate_test

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
)

// Each of three running replicas finds each replica healthy, slow or stalled. In all combinations some replica leads,
// and exactly one if all agree and one is healthy.
func TestBucketAlwaysHasLeader(t *testing.T) {
	c := newCluster(t, 3, []string{"a", "b", "c"})
	states := []nodestate.State{nodestate.Healthy, nodestate.Slow, nodestate.Stalled}
	const combinations = 3 * 3 * 3 * 3 * 3 * 3 * 3 * 3 * 3
	for code := range combinations {
		var beliefs [3][3]nodestate.State // By observer and subject
		for i, rest := 0, code; i < 9; i, rest = i+1, rest/3 {
			beliefs[i/3][i%3] = states[rest%3]
		}
		allAgree := beliefs[0] == beliefs[1] && beliefs[1] == beliefs[2]
		wantsOne := allAgree && slices.Contains(beliefs[0][:], nodestate.Healthy)
		for _, home := range []topology.Home{{}, {Zone: "b"}, {Node: 3}} {
			if leaders := c.listLeaders(beliefs, home); len(leaders) == 0 || wantsOne && len(leaders) > 1 {
				t.Fatalf("with home %v and the beliefs %v, the leaders are %v", home, beliefs, leaders)
			}
		}
	}
}

func (c *cluster) listLeaders(beliefs [3][3]nodestate.State, home topology.Home) (leaders []kv.NodeID) {
	for self, id := range c.route.Members {
		var list []nodestate.Peer
		for other, state := range beliefs[self] {
			isUnaware := beliefs[self][self].IsSlow() && !beliefs[other][self].IsSlow()
			list = append(list, nodestate.Peer{ID: c.route.Members[other], State: state, Unaware: isUnaware})
		}
		if nodestate.New(nil, list).Leader(&c.top.View, home, c.route, id) == id {
			leaders = append(leaders, id)
		}
	}
	return leaders
}

func TestChoicesDoNotAllocate(t *testing.T) {
	c := newCluster(t, 3, []string{"a", "b", "c"})
	view := nodestate.New(&c.top.Placement, []nodestate.Peer{{ID: 1, State: nodestate.Slow}, {ID: 2}, {ID: 3}})
	allocs := testing.AllocsPerRun(10, func() {
		view.Coordinator(&c.top.View, topology.Home{Zone: "c"}, c.route, nil)
		view.Leader(&c.top.View, topology.Home{Zone: "c"}, c.route, 1)
		view.Replicas(c.route).Optional(c.route, 0)
	})
	if allocs != 0 {
		t.Errorf("got %v allocations", allocs)
	}
}
