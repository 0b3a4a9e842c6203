package membership

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// peerTable holds each node's last reported status. The zero value is empty.
type peerTable struct {
	mu       sync.Mutex
	byID     map[kv.NodeID]peerState
	onChange func() // Config.OnPeerChange, or nil
}

// peerState is what this node knows about one node, which may be itself.
type peerState struct {
	lastSeen        time.Time // when its last status arrived
	readiness       readiness
	storeFull       bool
	clients         int64
	faults          faultReport  // not set for this node
	brokenLinks     []brokenLink // as of lastHeartbeatAt
	lastHeartbeatAt time.Time
	oneWaySince     time.Time     // since when its heartbeats arrive although this node cannot connect to it
	lastSent        [2]sentStatus // the last two statuses sent to the peer, newest first
}

// readiness is a process's report of whether it serves.
type readiness struct {
	bootID   uint64
	serving  bool
	stopping bool     // final; delayed earlier reports are ignored
	epoch    kv.Epoch // its epoch at the time of the report
}

// nonMemberTTL is how long the status and address of a non-member are kept. It may be about to join.
const nonMemberTTL = time.Minute

func (t *peerTable) updatePeer(id kv.NodeID, f func(*peerState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID == nil {
		t.byID = map[kv.NodeID]peerState{}
	}
	old := t.byID[id]
	p := old
	f(&p)
	t.byID[id] = p
	hasChanged := p.readiness != old.readiness || p.storeFull != old.storeFull
	if hasChanged && t.onChange != nil {
		t.onChange()
	}
}

func (t *peerTable) get(id kv.NodeID) peerState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byID[id]
}

// recordStatus stores a node's status and reports whether its process has just stopped serving.
//
// Reports can arrive out of order, so the readiness of one process only advances: not serving, serving, stopping.
// A repeated report keeps the epoch of the first, so isServing stays true while the peer is ahead of this node.
func (t *peerTable) recordStatus(id kv.NodeID, status readiness, full bool, clients int64) (stopped bool) {
	t.updatePeer(id, func(p *peerState) {
		p.lastSeen = time.Now()
		p.storeFull = full
		p.clients = clients
		sameProcess := p.readiness.bootID == status.bootID
		isUnchanged := p.readiness.serving == status.serving && !status.stopping
		if sameProcess && (p.readiness.stopping || isUnchanged) {
			return
		}
		if sameProcess && p.readiness.serving && !status.stopping {
			return // A delayed report from before the process served
		}
		stopped = status.stopping || (sameProcess && p.readiness.serving)
		p.readiness = status
	})
	return stopped
}

// isServing reports whether the given process of a node has reported that it serves. A rejoining
// node serves as a new incarnation, so the report counts only once localEpoch has reached the
// report's epoch.
func (t *peerTable) isServing(id kv.NodeID, bootID uint64, localEpoch kv.Epoch) bool {
	p := t.get(id).readiness
	return bootID != 0 && p.bootID == bootID && p.serving && p.epoch <= localEpoch
}

func (t *peerTable) pruneNonMembers(top *topology.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byID, func(id kv.NodeID, p peerState) bool {
		_, member := top.Node(id)
		return !member && time.Since(p.lastSeen) > nonMemberTTL
	})
}

// liveness tracks which nodes are reachable and what they last reported. It distinguishes three states of a
// peer, and each implies the one before:
//
//   - A peer is reachable if the network knows its process, and gossip has not declared that dead.
//   - It is serving if that process has reported so in a heartbeat or by gossip.
//   - It is in service if it also is not slow, and follows the topology.
type liveness struct {
	*env

	peers       peerTable
	isGossiping atomic.Bool
	dead        atomic.Pointer[map[kv.NodeID]uint64] // boot IDs that gossip has declared dead; copied on write
}

// IsFull reports whether a node last reported that its store rejects writes that need more space.
func (l *liveness) IsFull(id kv.NodeID) bool { return l.peers.get(id).storeFull }

// ClientCount returns the number of clients that a node last reported.
func (l *liveness) ClientCount(id kv.NodeID) int64 { return l.peers.get(id).clients }

// HasReportedServing reports whether a peer's latest process serves, according to its last report.
// The peer may be unreachable.
func (l *liveness) HasReportedServing(id kv.NodeID) bool {
	last := l.peers.get(id).readiness
	bootID := l.network.BootID(id)
	return last.serving && !last.stopping && (bootID == 0 || bootID == last.bootID)
}

// ServingFunc returns a predicate for the nodes that are reachable and hold the data that top
// assigns to them. A connection alone does not prove that, because a newly started process may have
// lost its data. The predicate is always true for this node.
func (l *liveness) ServingFunc(top *topology.Topology) func(kv.NodeID) bool {
	return func(id kv.NodeID) bool {
		return id == l.cfg.Self.ID || (id != 0 && l.peers.isServing(id, l.liveBootID(id), top.Epoch))
	}
}

// HasReportedNotServing reports whether a peer is reachable, and its current process has said that it does not serve.
func (l *liveness) HasReportedNotServing(id kv.NodeID) bool {
	p, bootID := l.peers.get(id).readiness, l.liveBootID(id)
	return bootID != 0 && p.bootID == bootID && !p.serving
}

// InServiceFunc is like ServingFunc, but is false for a node that is slow or does not follow the topology,
// and for this node while it starts or stops.
func (l *liveness) InServiceFunc(top *topology.Topology) func(kv.NodeID) bool {
	others := l.ServingFunc(top)
	return func(id kv.NodeID) bool {
		if l.cfg.Peers.Load().CanSkip(id) {
			return false
		}
		if id == l.cfg.Self.ID {
			return l.cfg.IsReady()
		}
		return others(id) && l.peers.get(id).faults.CanServe()
	}
}

// leaderID returns the manager that this node considers the leader, or 0 if no manager is
// reachable.
func (l *liveness) leaderID(top *topology.Topology) kv.NodeID {
	return top.Leader(l.InServiceFunc(top), l.IsReachable)
}

func (l *liveness) selectLivePeers(ids []kv.NodeID) []kv.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id kv.NodeID) bool {
		return id == l.cfg.Self.ID || !l.network.IsAlive(id)
	})
}

// IsReachable reports whether a node is reachable. This node always is.
func (l *liveness) IsReachable(id kv.NodeID) bool {
	return id == l.cfg.Self.ID || (id != 0 && l.liveBootID(id) != 0)
}

// liveBootID returns the boot ID of a peer's process, or 0 if the peer is unreachable or gossip has
// declared it dead. Request routing does not use liveBootID, so a connected peer can get requests after such
// a verdict.
func (l *liveness) liveBootID(id kv.NodeID) uint64 {
	bootID := l.network.BootID(id)
	if l.isGossiping.Load() && (*l.dead.Load())[id] == bootID {
		return 0
	}
	return bootID
}

// stopMarker is a network that can stop sending requests to a process. Boot ID 0 clears the mark.
type stopMarker interface {
	MarkStopping(id kv.NodeID, bootID uint64)
}

// recordHeartbeatStatus records a peer's status. A process that stops serving is about to exit, so
// it receives no more requests.
func (l *liveness) recordHeartbeatStatus(from kv.NodeID, h *heartbeat) {
	l.peers.recordFaults(from, h.BootID, h.Faults)
	l.recordOneWayLink(from, h.toReadiness())
	l.recordBrokenLinks(from, h.Unreachable)
	l.recordPeerStatus(from, h.toReadiness(), h.StoreFull, h.Clients)
}

func (l *liveness) recordPeerStatus(from kv.NodeID, status readiness, full bool, clients int64) {
	stopping := l.peers.recordStatus(from, status, full, clients)
	marker, ok := l.network.Network.(stopMarker)
	switch {
	case !ok:
	case stopping:
		marker.MarkStopping(from, status.bootID)
	case l.peers.get(from).readiness.serving:
		marker.MarkStopping(from, 0)
	}
}
