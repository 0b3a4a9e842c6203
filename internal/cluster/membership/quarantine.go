package membership

import (
	"errors"
	"sync/atomic"

	"unkai"
	"unkai/internal/peer"
)

// ErrQuarantined says that nothing that this node holds or has promised may be relied on yet.
var ErrQuarantined = errors.New("this node is checking with other nodes whether its data directory is current")

// quarantine is the network of a node that could ask nobody, when it started, which version
// of its data they last saw. Its directory may be an older copy. Until one of them has
// answered it sends heartbeats and nothing else: it neither votes nor asks for votes, nor
// decides anything alone, nor answers clients.
type quarantine struct {
	peer.Network
	on atomic.Bool
}

// Call implements peer.Network.
func (q *quarantine) Call(to unkai.NodeID, c *peer.Call) {
	if c.Kind != peer.MsgControl && q.on.Load() {
		c.Reply, c.Err = c.Reply[:0], peer.ErrUnreachable
		c.Done.CallDone(c)
		return
	}
	q.Network.Call(to, c)
}

// IsAlive implements peer.Network.
func (q *quarantine) IsAlive(id unkai.NodeID) bool { return !q.on.Load() && q.Network.IsAlive(id) }

// BootID implements peer.Network.
func (q *quarantine) BootID(id unkai.NodeID) uint64 {
	if q.on.Load() {
		return 0
	}
	return q.Network.BootID(id)
}

// Handle implements peer.Network.
func (q *quarantine) Handle(kind peer.Kind, h peer.Handler) {
	if kind != peer.MsgControl {
		h = &quarantined{q, h}
	}
	q.Network.Handle(kind, h)
}

// quarantined answers for a handler that waits.
type quarantined struct {
	q  *quarantine
	to peer.Handler
}

// Serve implements peer.Handler.
func (h *quarantined) Serve(r *peer.Request) {
	if h.q.on.Load() {
		r.Reject(ErrQuarantined.Error())
		return
	}
	h.to.Serve(r)
}

// IsQuarantined reports whether this node waits for another to say that its data directory
// is current.
func (m *Membership) IsQuarantined() bool { return m.network.on.Load() }

// leaveQuarantine has this node take part, now that another has said which version of its
// data it last saw, or there is no other.
func (m *Membership) leaveQuarantine(by unkai.NodeID) {
	if !m.network.on.Load() {
		return
	}
	if !m.announceSelf() {
		return
	}
	if m.network.on.Swap(false) {
		m.cfg.Log.Info("the data directory is current; participating in the cluster", "asked", by.String())
	}
}

// announceSelf notes where and when this node is, for the others to hear.
func (m *Membership) announceSelf() bool {
	err := m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
	if err != nil {
		m.cfg.Log.Warn("failed to persist this node's address; retrying", "err", err, "hint", diskHint)
	}
	return err == nil
}
