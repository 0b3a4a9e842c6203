package membership

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/topology"
)

// ErrDrained says that a node has nothing left to do: others hold what it held, and it
// was removed as it was asked to be.
var ErrDrained = errors.New("all its data has moved to other nodes")

// drain is whether this node was seen to hold nothing any more, and to be leaving, in the
// newest topology in which it was a member. The zero value has seen none.
type drain struct{ seen atomic.Uint64 } // twice the epoch, and one more if it was

// note looks at a topology in which the node is a member. Who tells another node of an
// epoch has noted it before: the next one may be that in which the node was removed.
func (d *drain) note(top *topology.Topology, id unkai.NodeID) {
	next := uint64(top.Epoch) << 1
	if slices.Contains(top.DrainedNodes(), id) {
		next++
	}
	for old := d.seen.Load(); next > old && !d.seen.CompareAndSwap(old, next); {
		old = d.seen.Load()
	}
}

func (d *drain) done() bool { return d.seen.Load()&1 == 1 }

// checkMembership ends this node when it is no member any more.
func (m *Membership) checkMembership(top *topology.Topology) {
	self := m.cfg.Self.ID
	if _, ok := top.Node(self); ok {
		m.drained.note(top, self)
		return
	}
	if m.drained.done() {
		m.cfg.OnFailure(fmt.Errorf("node %v: %w: %w", self, ErrDrained, topology.ErrRemoved))
		return
	}
	m.cfg.OnFailure(fmt.Errorf("node %v: %w", self, topology.ErrRemoved))
}

// Epoch is what this node tells others that it has come to; 0: there is no topology yet.
func (m *Membership) Epoch() unkai.Epoch {
	top := m.Topology()
	if top == nil {
		return 0
	}
	if _, ok := top.Node(m.cfg.Self.ID); ok {
		m.drained.note(top, m.cfg.Self.ID)
	}
	return top.Epoch
}
