package membership

import (
	"maps"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// peerTable holds each node's last reported status. The zero value is empty.
type peerTable struct {
	mu   sync.Mutex
	byID map[unkai.NodeID]peerState
}

type peerState struct {
	lastSeen  time.Time
	readiness readiness
	storeFull bool
	clients   int64
	faults    faultReport // not set for this node
	// oldGateways is set only for this node. UpgradeStatus queries other nodes directly.
	oldGateways int
	lastSent    [2]sentStatus // the last two statuses sent to the peer, newest first
}

// readiness is a process's report of whether it serves.
type readiness struct {
	bootID   uint64
	serving  bool
	stopping bool        // final; delayed earlier reports are ignored
	epoch    unkai.Epoch // its epoch at the time of the report
}

const nonMemberTTL = time.Minute

func (t *peerTable) updatePeer(id unkai.NodeID, f func(*peerState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byID == nil {
		t.byID = map[unkai.NodeID]peerState{}
	}
	p := t.byID[id]
	f(&p)
	t.byID[id] = p
}

func (t *peerTable) get(id unkai.NodeID) peerState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byID[id]
}

// recordStatus stores a node's status and reports whether its process has just stopped serving.
func (t *peerTable) recordStatus(id unkai.NodeID, status readiness, full bool, clients int64) (stopped bool) {
	t.updatePeer(id, func(p *peerState) {
		p.lastSeen, p.storeFull, p.clients = time.Now(), full, clients
		sameProcess := p.readiness.bootID == status.bootID
		if sameProcess && p.readiness.stopping || sameProcess && p.readiness.serving == status.serving && !status.stopping {
			return
		}
		stopped = status.stopping || sameProcess && p.readiness.serving
		p.readiness = status
	})
	return stopped
}

// isServing reports whether the given process of a node has reported that it serves. A rejoining
// node serves as a new incarnation, so the report counts only once localEpoch has reached the
// report's epoch.
func (t *peerTable) isServing(id unkai.NodeID, bootID uint64, localEpoch unkai.Epoch) bool {
	p := t.get(id).readiness
	return bootID != 0 && p.bootID == bootID && p.serving && p.epoch <= localEpoch
}

func (t *peerTable) pruneNonMembers(top *topology.Topology) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byID, func(id unkai.NodeID, p peerState) bool {
		_, member := top.Node(id)
		return !member && time.Since(p.lastSeen) > nonMemberTTL
	})
}

// pruneAddresses drops the addresses of nodes that have been non-members for nonMemberTTL, which
// would otherwise be dialed forever. It records in since when it first saw each one. A node that is
// about to join announces its address again.
func (m *Membership) pruneAddresses(top *topology.Topology, since map[unkai.NodeID]time.Time) {
	for _, id := range m.knownPeers() {
		at, tracked := since[id]
		switch _, member := top.Node(id); {
		case member:
			delete(since, id)
		case !tracked:
			since[id] = time.Now()
		case time.Since(at) > nonMemberTTL:
			delete(since, id)
			m.book.Remove(id)
		}
	}
}

// IsFull reports whether a node last reported that its store rejects writes that need more space.
func (m *Membership) IsFull(id unkai.NodeID) bool { return m.peers.get(id).storeFull }

// ClientCount returns the number of clients that a node last reported.
func (m *Membership) ClientCount(id unkai.NodeID) int64 { return m.peers.get(id).clients }

// ServingFunc returns a predicate for the nodes that are reachable and hold the data that top
// assigns to them. A connection alone does not prove that, because a newly started process may have
// lost its data. The predicate is always true for this node.
func (m *Membership) ServingFunc(top *topology.Topology) func(unkai.NodeID) bool {
	return func(id unkai.NodeID) bool {
		return id == m.cfg.Self.ID || id != 0 && m.peers.isServing(id, m.liveBootID(id), top.Epoch)
	}
}

// InServiceFunc is like ServingFunc, but is false for a slow node, and for this node while it starts
// or stops.
func (m *Membership) InServiceFunc(top *topology.Topology) func(unkai.NodeID) bool {
	others := m.ServingFunc(top)
	return func(id unkai.NodeID) bool {
		if m.cfg.CanSkip(id) {
			return false
		}
		if id == m.cfg.Self.ID {
			return m.cfg.IsReady()
		}
		return others(id)
	}
}

// leaderID returns the manager that this node considers the leader, or 0 if no manager is
// reachable.
func (m *Membership) leaderID(top *topology.Topology) unkai.NodeID {
	return top.Leader(m.InServiceFunc(top), m.IsReachable)
}

func (m *Membership) selectLivePeers(ids []unkai.NodeID) []unkai.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id unkai.NodeID) bool { return id == m.cfg.Self.ID || !m.network.IsAlive(id) })
}
