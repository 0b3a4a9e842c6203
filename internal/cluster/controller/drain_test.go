package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// drainedTopology returns a topology in which node id is leaving and holds no buckets.
func drainedTopology(t *testing.T, id kv.NodeID) *topology.Topology {
	t.Helper()
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	top, err := top.Join(topology.Node{ID: id, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	for i := range top.Nodes {
		if top.Nodes[i].ID == id {
			top.Nodes[i].State = topology.Leaving
		}
	}
	return &top
}

func TestEachDrainedNodeGetsFullTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leaving := func(id kv.NodeID) *topology.Topology { return drainedTopology(t, id) }
		ctl := New(Config{DrainTimeout: time.Minute})
		for id := kv.NodeID(2); id < 5; id++ {
			top := leaving(id)
			ctl.cfg.Nodes = fakeNodes{self: id}
			if _, mustWait := ctl.checkDraining(t.Context(), top); !mustWait {
				t.Errorf("node %d is not waited for", id)
			}
			ctl.cfg.Nodes = fakeNodes{self: 1}
			if _, mustWait := ctl.checkDraining(t.Context(), top); mustWait {
				t.Errorf("node %d is dead, and waited for", id)
			}
			ctl.cfg.Nodes = fakeNodes{self: id}
			time.Sleep(time.Minute - time.Millisecond)
			if _, mustWait := ctl.checkDraining(t.Context(), top); !mustWait {
				t.Errorf("node %d is waited for for less than a minute", id)
			}
			time.Sleep(time.Millisecond)
			if _, mustWait := ctl.checkDraining(t.Context(), top); mustWait {
				t.Errorf("node %d is waited for after a minute", id)
			}
		}
	})
}

// A new leader does not restart the drain timeout, unless it has stalled itself.
func TestNewLeaderContinuesDrainTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := drainedTopology(t, 2)
		ctl := New(Config{DrainTimeout: time.Minute, Nodes: fakeNodes{self: 2}})
		before := *top
		before.ReplicaSets = slices.Clone(top.ReplicaSets)
		before.ReplicaSets[0].Queued = []kv.Seat{1}
		for range 40 { // the job is not over
			ctl.trackLiveness(&before)
			time.Sleep(time.Second)
		}
		for range 40 {
			ctl.trackLiveness(top)
			time.Sleep(time.Second)
		}
		if _, mustWait := ctl.checkDraining(t.Context(), top); !mustWait {
			t.Error("it is not waited for")
		}
		time.Sleep(20 * time.Second)
		if _, mustWait := ctl.checkDraining(t.Context(), top); mustWait {
			t.Error("it is waited for after a minute")
		}
		ctl.trackLiveness(top)
		if _, mustWait := ctl.checkDraining(t.Context(), top); !mustWait {
			t.Error("the drain timeout did not restart after a 20-second gap between polls")
		}
	})
}
