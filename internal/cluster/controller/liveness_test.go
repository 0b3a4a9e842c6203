package controller

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// fakeNodes implements Nodes. Its nodes report no transfer progress.
type fakeNodes struct {
	self     kv.NodeID
	alive    map[kv.NodeID]bool
	loads    map[kv.NodeID]*topology.NodeLoad
	starting kv.NodeID // reachable but not serving yet
}

// IsReachable implements Nodes.
func (c fakeNodes) IsReachable(id kv.NodeID) bool { return id == c.self || c.alive[id] }

// InServiceFunc implements Nodes.
func (c fakeNodes) InServiceFunc(*topology.Topology) func(kv.NodeID) bool {
	return func(id kv.NodeID) bool { return c.IsReachable(id) && id != c.starting }
}

// FetchLoads implements Nodes.
func (c fakeNodes) FetchLoads(_ context.Context, top *topology.Topology) []topology.NodeLoad {
	out := make([]topology.NodeLoad, len(top.Nodes))
	for i, m := range top.Nodes {
		switch l := c.loads[m.ID]; {
		case m.ID == c.self:
			out[i] = topology.NodeLoad{Node: m.ID, Alive: true}
		case l != nil && c.alive[m.ID]:
			out[i] = *l
		default:
			out[i].Node = m.ID
		}
	}
	return out
}

// FetchTransferProgress implements Nodes.
func (c fakeNodes) FetchTransferProgress(context.Context, kv.NodeID, kv.Epoch) *TransferProgress {
	return nil
}

// IsStillDraining implements Nodes.
func (c fakeNodes) IsStillDraining(_ context.Context, _ kv.NodeID, _ kv.Epoch, timedOut bool) bool {
	return !timedOut
}

func TestPollGapResetsUnreachableTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctl := New(Config{Nodes: fakeNodes{self: 1}})
		top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
		top, err := top.Join(topology.Node{ID: 2, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		for range 40 {
			ctl.trackLiveness(&top)
			time.Sleep(pollInterval)
		}
		if unreachable := ctl.unreachableFor(&top, 9*time.Second); len(unreachable) != 1 || unreachable[0] != 2 {
			t.Errorf("unreachable after ten seconds: %v", unreachable)
		}
		time.Sleep(time.Hour)
		ctl.trackLiveness(&top)
		if unreachable := ctl.unreachableFor(&top, 9*time.Second); len(unreachable) != 0 {
			t.Errorf("unreachable after an hour without a poll: %v", unreachable)
		}
	})
}

// An attach while most nodes are down leaves one manager. The others are added when nodes return.
func TestMissingManagersAreAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 0)
		h.killNode(2)
		h.killNode(3)
		h.top.Managers = []kv.NodeID{1}
		expectManagers := func(want ...kv.NodeID) {
			t.Helper()
			epoch, previous := h.top.Epoch, slices.Clone(h.top.Managers)
			h.trackLiveness(&h.top)
			h.reconcile(t.Context(), &h.top)
			if !slices.Equal(h.top.Managers, want) {
				t.Errorf("got managers %v, want %v", h.top.Managers, want)
			}
			if slices.Equal(previous, want) && h.top.Epoch != epoch {
				t.Errorf("the topology changed although the managers stayed %v", want)
			}
		}
		expectManagers(1)
		h.reviveNode(2)
		expectManagers(1) // The topology would otherwise depend on two nodes
		h.nodes.starting = 3
		h.cfg.Nodes = h.nodes
		h.reviveNode(3)
		expectManagers(1) // A node with a stale directory is reachable, but cannot vote
		h.nodes.starting = 0
		h.cfg.Nodes = h.nodes
		expectManagers(1, 2, 3)
		expectManagers(1, 2, 3)
	})
}

// When node 2 reaches the timeout, node 3 is down too but has not reached it yet.
func TestElectionKeepsMajorityInService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 0)
		h.top.Managers = []kv.NodeID{1}
		expectManagers := func(d time.Duration, want ...kv.NodeID) {
			t.Helper()
			for start := time.Now(); time.Since(start) < d; time.Sleep(pollInterval) {
				h.trackLiveness(&h.top)
				h.replaceManagers(t.Context(), &h.top)
			}
			if !slices.Equal(h.top.Managers, want) {
				t.Fatalf("got managers %v, want %v", h.top.Managers, want)
			}
		}
		h.killNode(2)
		expectManagers(time.Minute, 1)
		h.killNode(3)
		expectManagers(2*managerTimeout, 1)
		h.nodes.starting = 3
		h.cfg.Nodes = h.nodes
		h.reviveNode(3)
		expectManagers(pollInterval, 1) // Node 3 is reachable, but cannot vote
		h.nodes.starting = 0
		h.cfg.Nodes = h.nodes
		expectManagers(pollInterval, 1, 2, 3)
	})
}

func TestUnreachableManagerIsReplacedAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 0)
		h.killNode(2)
		start := time.Now()
		for ; slices.Contains(h.top.Managers, 2) && time.Since(start) < 2*managerTimeout; time.Sleep(pollInterval) {
			h.trackLiveness(&h.top)
			h.replaceManagers(t.Context(), &h.top)
		}
		if !slices.Equal(h.top.Managers, []kv.NodeID{1, 3, 4}) || time.Since(start) < managerTimeout {
			t.Errorf("got managers %v after %v", h.top.Managers, time.Since(start))
		}
	})
}
