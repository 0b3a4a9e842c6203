package membership

import (
	"context"
	"errors"
	"sync/atomic"

	"unkai"
	"unkai/internal/peer"
)

// ErrQuarantined means that this node's data and Paxos promises have not been confirmed as current.
var ErrQuarantined = errors.New("this node is checking with other nodes whether its data directory is current")

// quarantine wraps the network of a node that reached no peer at startup and so may have a stale
// data directory. While active, it passes only control messages such as heartbeats. The node does
// not vote, propose, commit changes alone or serve clients until a peer has responded.
type quarantine struct {
	peer.Network
	active  atomic.Bool
	fetches atomic.Int32 // Running calls of catchUpWith
}

func (q *quarantine) Call(to unkai.NodeID, c *peer.Call) {
	if c.Kind != peer.MsgControl && q.active.Load() {
		c.Reply, c.Err = c.Reply[:0], peer.ErrUnreachable
		c.Done.CallDone(c)
		return
	}
	q.Network.Call(to, c)
}

func (q *quarantine) IsAlive(id unkai.NodeID) bool { return !q.active.Load() && q.Network.IsAlive(id) }

func (q *quarantine) BootID(id unkai.NodeID) uint64 {
	if q.active.Load() {
		return 0
	}
	return q.Network.BootID(id)
}

func (q *quarantine) Handle(kind peer.Kind, h peer.Handler) {
	if kind != peer.MsgControl {
		h = &quarantineHandler{q, h}
	}
	q.Network.Handle(kind, h)
}

// quarantineHandler rejects requests during quarantine and otherwise passes them on.
type quarantineHandler struct {
	q    *quarantine
	next peer.Handler
}

func (h *quarantineHandler) Serve(r *peer.Request) {
	if h.q.active.Load() {
		r.RejectError(ErrQuarantined)
		return
	}
	h.next.Serve(r)
}

// IsQuarantined reports whether this node is waiting for a peer to confirm that its data directory
// is current.
func (m *Membership) IsQuarantined() bool { return m.network.active.Load() }

// MayServe reports whether this node has left the quarantine and is not fetching the topology that it
// missed.
func (m *Membership) MayServe() bool { return !m.IsQuarantined() && m.network.fetches.Load() == 0 }

// catchUpWith ends the quarantine after a peer has confirmed the data directory and reported its epoch.
// Clients wait for that peer's topology, because this node could otherwise serve flushed keys alone.
func (m *Membership) catchUpWith(ctx context.Context, id unkai.NodeID, epoch unkai.Epoch) {
	if top := m.Topology(); top == nil || top.Epoch >= epoch {
		m.leaveQuarantine(id)
		return
	}
	m.network.fetches.Add(1)
	defer m.network.fetches.Add(-1)
	m.leaveQuarantine(id)
	m.fetchTopology(ctx, id)
}

// leaveQuarantine ends the quarantine after a peer has confirmed the data directory, or if there is
// no peer.
func (m *Membership) leaveQuarantine(confirmedBy unkai.NodeID) {
	if !m.network.active.Load() {
		return
	}
	if !m.announceSelf() {
		return
	}
	if m.network.active.Swap(false) {
		m.cfg.Log.Info("the data directory is current; participating in the cluster", "asked", confirmedBy.String())
	}
}

// announceSelf announces this node's address and reports success. It logs a failure.
func (m *Membership) announceSelf() bool {
	err := m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
	if err != nil {
		m.cfg.Log.Warn("failed to persist this node's address; retrying", "err", err, "hint", diskHint)
	}
	return err == nil
}
