package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// ErrQuarantined means that this node's data and Paxos promises have not been confirmed as current.
var ErrQuarantined = errors.New("this node is checking with other nodes whether its data directory is current")

// quarantine wraps the network of a node that reached no peer at startup and so may have a stale
// data directory. While active, it passes only control messages such as heartbeats. The node does
// not vote, propose, commit changes alone or serve clients until a peer has responded.
// An objection also starts the quarantine, and keeps it from ending.
type quarantine struct {
	peer.Network
	state     atomic.Int32
	objection atomic.Pointer[objection] // The latest, which may have expired
	// missedEpoch is the epoch that a peer reported while this node was starting or quarantined. The node
	// serves no clients before it has that topology, because it could serve flushed keys alone.
	missedEpoch  atomic.Uint32
	checkServing func() error              // Membership.CheckServing
	servingSince atomic.Pointer[time.Time] // see HasJustStarted
}

// The values of quarantine.state.
const (
	quarantineOff   = iota
	quarantineOn    // Ends when a peer has responded
	quarantineFinal // The node must not use its state, and is about to stop
)

// objection is evidence that another process runs in this node's place.
type objection struct {
	reason error
	advice string    // The operator's next step
	until  time.Time // When it expires, unless the quarantine is final
}

// currentObjection returns nil if there is none.
func (q *quarantine) currentObjection() *objection {
	o := q.objection.Load()
	if o != nil && (q.state.Load() == quarantineFinal || time.Now().Before(o.until)) {
		return o
	}
	return nil
}

// reason returns why the node is quarantined.
func (q *quarantine) reason() error {
	if o := q.currentObjection(); o != nil {
		return o.reason
	}
	return ErrQuarantined
}

// QuarantineAdvice returns the operator's next step if another process may run in this node's place, and otherwise "".
func (e *env) QuarantineAdvice() string {
	if o := e.network.currentObjection(); o != nil && e.IsQuarantined() {
		return o.advice
	}
	return ""
}

func (q *quarantine) isActive() bool { return q.state.Load() != quarantineOff }

func (q *quarantine) Call(to kv.NodeID, c *peer.Call) {
	if c.Kind != peer.MsgControl && q.isActive() {
		c.Reply, c.Err = c.Reply[:0], peer.ErrUnreachable
		c.Done.CallDone(c)
		return
	}
	q.Network.Call(to, c)
}

func (q *quarantine) IsAlive(id kv.NodeID) bool { return !q.isActive() && q.Network.IsAlive(id) }

func (q *quarantine) BootID(id kv.NodeID) uint64 {
	if q.isActive() {
		return 0
	}
	return q.Network.BootID(id)
}

func (q *quarantine) Handle(kind peer.Kind, h peer.Handler) {
	if kind != peer.MsgControl {
		h = &quarantineHandler{q, kind, h}
	}
	q.Network.Handle(kind, h)
}

// quarantineHandler rejects requests during quarantine and otherwise passes them on.
type quarantineHandler struct {
	q    *quarantine
	kind peer.Kind
	next peer.Handler
}

func (h *quarantineHandler) Serve(r *peer.Request) {
	if h.q.isActive() {
		r.RejectError(h.q.reason())
		return
	}
	if h.kind == peer.MsgOperations { // Client operations that another process has forwarded
		if err := h.q.checkServing(); err != nil {
			r.RejectError(err)
			return
		}
	}
	h.next.Serve(r)
}

// canConfirmDirectory reports whether the sender of a heartbeat belongs to the cluster. An empty node
// that waits to join knows only what this node has sent to it. known may be nil.
func canConfirmDirectory(known *topology.Topology, sender kv.NodeID, h *heartbeat) bool {
	if h.Epoch > 0 || known == nil {
		return true
	}
	_, isMember := known.Node(sender) // A member reports no epoch while it is starting
	return isMember
}

// IsQuarantined reports whether this node is waiting for a peer to confirm that its data directory
// is current.
func (e *env) IsQuarantined() bool { return e.network.isActive() }

// MayServe reports whether this node has left the quarantine and follows the topology.
func (s *topologySource) MayServe() bool { return s.hasCaughtUp() && !s.IsBehind() }

// IsBehind reports whether this node has failed to install a newer topology.
func (s *topologySource) IsBehind() bool {
	top := s.Topology()
	return top != nil && s.lag.isBehind(top.Epoch)
}

// CheckServing is like MayServe, but returns the reason.
func (s *topologySource) CheckServing() error {
	if s.MayServe() {
		return nil
	}
	if err := s.lag.describe(); err != nil {
		return fmt.Errorf("this node is not serving: %w; check its disk and its log", err)
	}
	return s.network.reason()
}

// hasCaughtUp reports whether this node has left the quarantine and has the topology that it missed.
func (s *topologySource) hasCaughtUp() bool {
	if s.IsQuarantined() {
		return false
	}
	top := s.Topology()
	return top == nil || uint32(top.Epoch) >= s.network.missedEpoch.Load()
}

// startupPeriod is how long nodes that start together need to connect and to leave the quarantine.
const startupPeriod = 2 * heartbeatInterval

// HasJustStarted reports whether this node began to serve less than startupPeriod ago.
func (e *env) HasJustStarted() bool {
	at := e.network.servingSince.Load()
	return at == nil || time.Since(*at) < startupPeriod
}

func (e *env) markStarted() { e.network.servingSince.Store(new(time.Now())) }

// catchUpWith ends the quarantine after a peer has confirmed the data directory and reported its epoch.
// If the fetch of that topology fails, a later heartbeat triggers another.
func (hb *Heartbeater) catchUpWith(ctx context.Context, id kv.NodeID, epoch kv.Epoch) {
	hb.network.requireEpoch(epoch)
	hb.leaveQuarantine(id)
	if top := hb.source.Topology(); top != nil && top.Epoch < epoch {
		hb.source.fetchTopology(ctx, id)
	}
}

// requireEpoch raises missedEpoch.
func (q *quarantine) requireEpoch(epoch kv.Epoch) {
	atomicutil.StoreMax(&q.missedEpoch, uint32(epoch))
}

// leaveQuarantine ends the quarantine after a peer has confirmed the data directory, or if there is
// no peer.
func (hb *Heartbeater) leaveQuarantine(confirmedBy kv.NodeID) {
	if hb.network.state.Load() != quarantineOn || hb.network.currentObjection() != nil {
		return
	}
	// A new timestamp before the confirmation would make an old copy look recent in a recovery.
	if !hb.addrs.announceSelf() {
		return
	}
	if err := hb.addrs.recordSeeds(); err != nil {
		hb.cfg.Log.Warn("failed to leave the quarantine; retrying", "err", err, "hint", diskHint)
		return
	}
	hb.markStarted()
	if hb.network.state.CompareAndSwap(quarantineOn, quarantineOff) {
		hb.cfg.OnPeerChange()
		hb.cfg.Log.Info("the data directory is current; participating in the cluster", "asked", confirmedBy.String())
	}
}
