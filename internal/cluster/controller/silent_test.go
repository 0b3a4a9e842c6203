package controller

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// company are nodes of which some are alive, and have settled nothing.
type company struct {
	self  unkai.NodeID
	alive map[unkai.NodeID]bool
	says  map[unkai.NodeID]*topology.NodeLoad
	opens unkai.NodeID // it is alive, and does not serve yet
}

// IsReachable implements Nodes.
func (c company) IsReachable(id unkai.NodeID) bool { return id == c.self || c.alive[id] }

// InServiceFunc implements Nodes: who is alive does, but for one that starts.
func (c company) InServiceFunc(*topology.Topology) func(unkai.NodeID) bool {
	return func(id unkai.NodeID) bool { return c.IsReachable(id) && id != c.opens }
}

// FetchLoads implements Nodes: who is alive says how it is.
func (c company) FetchLoads(_ context.Context, top *topology.Topology) []topology.NodeLoad {
	out := make([]topology.NodeLoad, len(top.Nodes))
	for i, m := range top.Nodes {
		switch l := c.says[m.ID]; {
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
func (c company) FetchTransferProgress(context.Context, unkai.NodeID, unkai.Epoch) *TransferProgress {
	return nil
}

// IsStillDraining implements Nodes.
func (c company) IsStillDraining(_ context.Context, _ unkai.NodeID, _ unkai.Epoch, late bool) bool {
	return !late
}

// How long a node has been silent is known from looks without a gap only: who
// stood still itself, or has seen a silence long ago, begins to count anew.
func TestSilenceIsCountedWithoutGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Nodes: company{self: 1}})
		top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
		top, err := top.Join(topology.Node{ID: 2, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		for range 40 {
			s.watch(&top)
			time.Sleep(lookEvery)
		}
		if gone := s.silentFor(&top, 9*time.Second); len(gone) != 1 || gone[0] != 2 {
			t.Errorf("silent after ten seconds: %v", gone)
		}
		time.Sleep(time.Hour)
		s.watch(&top)
		if gone := s.silentFor(&top, 9*time.Second); len(gone) != 0 {
			t.Errorf("silent after an hour without a look: %v", gone)
		}
	})
}
