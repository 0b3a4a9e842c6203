package membership

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// ErrDrained means that the node was removed on request after its data moved to other nodes.
// "unkai serve" then exits successfully.
var ErrDrained = errors.New("all its data has moved to other nodes")

// drainTracker records whether this node was drained in the newest topology in which it was a member. The zero
// value has seen no topology. The removal of a drained node is the planned end of a detach, so the node stops with
// ErrDrained. If this node is removed before it has seen itself drained, it stops with topology.ErrRemoved alone.
type drainTracker struct{ state atomic.Uint64 } // epoch<<1, plus 1 if drained

// recordTopology records a topology that includes the node. Call it before reporting that epoch to
// another node, because the next epoch may remove this node.
func (d *drainTracker) recordTopology(top *topology.Placement, id kv.NodeID) {
	next := uint64(top.Epoch) << 1
	if slices.Contains(top.DrainedNodes(), id) {
		next++
	}
	atomicutil.StoreMax(&d.state, next)
}

func (d *drainTracker) isDrained() bool { return d.state.Load()&1 == 1 }

// checkMembership stops this node if it is no longer a member.
func (s *topologySource) checkMembership(top *topology.Placement) {
	self := s.cfg.Self.ID
	if _, ok := top.Node(self); ok {
		s.drained.recordTopology(top, self)
		return
	}
	if s.drained.isDrained() {
		s.cfg.OnFailure(fmt.Errorf("node %v: %w: %w", self, ErrDrained, topology.ErrRemoved))
		return
	}
	s.cfg.OnFailure(fmt.Errorf("node %v: %w", self, topology.ErrRemoved))
}

// Epoch returns the epoch to report to other nodes, or 0 if there is no topology yet.
func (s *topologySource) Epoch() kv.Epoch {
	top := s.Topology()
	if top == nil {
		return 0
	}
	if _, ok := top.Node(s.cfg.Self.ID); ok {
		s.drained.recordTopology(&top.Placement, s.cfg.Self.ID)
	}
	return top.Epoch
}
