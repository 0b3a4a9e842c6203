package controller

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// fakeNodes implements Nodes. Its nodes report no transfer progress.
type fakeNodes struct {
	self     unkai.NodeID
	alive    map[unkai.NodeID]bool
	loads    map[unkai.NodeID]*topology.NodeLoad
	starting unkai.NodeID // reachable but not serving yet
}

// IsReachable implements Nodes.
func (c fakeNodes) IsReachable(id unkai.NodeID) bool { return id == c.self || c.alive[id] }

// InServiceFunc implements Nodes.
func (c fakeNodes) InServiceFunc(*topology.Topology) func(unkai.NodeID) bool {
	return func(id unkai.NodeID) bool { return c.IsReachable(id) && id != c.starting }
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
func (c fakeNodes) FetchTransferProgress(context.Context, unkai.NodeID, unkai.Epoch) *TransferProgress {
	return nil
}

// IsStillDraining implements Nodes.
func (c fakeNodes) IsStillDraining(_ context.Context, _ unkai.NodeID, _ unkai.Epoch, timedOut bool) bool {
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
