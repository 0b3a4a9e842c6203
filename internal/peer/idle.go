package peer

import "unkai/internal/core/kv"

// In a large cluster most pairs of nodes exchange no requests for long periods and need no
// connection. Closing an idle connection does not change whether the node counts as alive. Reports
// from other nodes update that through SetPresumedBootID.
//
// remote.maintainConn redials the small connection. remote.maintaining is true while that goroutine runs. A node
// without a connection counts as alive if remote.presumedBootID is not 0, unless that process is stopping.

// liveness is the latest known state of a node, from a connection or from other nodes' reports.
type liveness struct {
	bootID uint64 // Identifies the node's process; 0 if it is unknown or dead
	dead   bool   // Other nodes have reported it dead
}

// KeepConnected sets the nodes whose connections stay open while idle. Other connections close
// after 30 seconds and reopen on the next call. Those nodes count as alive until a dial fails, so
// the caller must detect failures by other means and report them with SetPresumedBootID. With nil,
// the default, all connections stay open and detect failures.
func (t *Transport) KeepConnected(ids []kv.NodeID) {
	keep := make(map[kv.NodeID]bool, len(ids))
	for _, id := range ids {
		keep[id] = true
	}
	t.peersMu.Lock()
	defer t.peersMu.Unlock()
	if ids == nil {
		t.keepConnected.Store(nil)
	} else {
		t.keepConnected.Store(&keep)
	}
	for id, r := range *t.peers.Load() {
		if t.shouldKeepConn(id) {
			r.openSmall()
		}
	}
}

// shouldKeepConn reports whether the connection to a node stays open while idle.
func (t *Transport) shouldKeepConn(id kv.NodeID) bool {
	keep := t.keepConnected.Load()
	return keep == nil || (*keep)[id]
}

// SetPresumedBootID records a node's boot ID as seen by other nodes; 0 means that it is dead. The
// value applies while this node has no connection of its own. Repeated reports have no effect. A
// new boot ID triggers an immediate redial of an unreachable node. A dead node is no longer redialed,
// unless KeepConnected lists it. A call to it still starts a dial.
func (t *Transport) SetPresumedBootID(id kv.NodeID, bootID uint64) {
	r := (*t.peers.Load())[id]
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	reported := liveness{bootID: bootID, dead: bootID == 0}
	if r.liveness == reported {
		return
	}
	r.liveness = reported
	if !r.maintaining {
		r.setPresumedBootID(bootID)
		return
	}
	r.redial.Notify() // Has an effect only while disconnected
}

func (r *remote) setPresumedBootID(bootID uint64) {
	r.presumedBootID.Store(bootID)
	r.transport.notifyLiveness()
}

// openSmall returns the small connection and starts maintainConn if needed. It returns nil if the
// connection was lost and is not yet restored, or if the Transport is closed.
func (r *remote) openSmall() *outbound {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.maintaining {
		o := newOutbound(r)
		if !r.transport.registerOutbound(o, func() { r.maintainConn(o) }) { // The goroutine first waits for r.mu
			return nil
		}
		r.maintaining = true
		r.small.Store(o)
	}
	return r.small.Load()
}

// closeIfIdle closes the small connection if it has no calls and need not stay open.
func (r *remote) closeIfIdle(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.transport.shouldKeepConn(r.id) {
		return
	}
	o.mu.Lock()
	unused := !o.closed && !o.retired && o.callsInFlight() == 0
	if unused {
		o.retired, o.closedIdle = true, true
		r.maintaining = false
		r.setPresumedBootID(r.liveness.bootID)
		r.small.Store(nil) // Under o.mu, so that routeCall sees nil after it finds o retired
		r.transport.notifyLiveness()
	}
	o.mu.Unlock()
	if unused {
		o.closeWithError(errIdle)
	}
}

// stopDialingIfDead reports whether maintainConn must exit, because the node was reported dead and
// its connection is optional.
func (r *remote) stopDialingIfDead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.liveness.dead || r.transport.shouldKeepConn(r.id) {
		return false
	}
	r.maintaining = false
	return true
}
