package membership

import (
	"maps"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// peerTable is what each node has last said of itself, and how long it took to answer. The
// zero value has heard nothing.
type peerTable struct {
	mu    sync.Mutex
	known map[unkai.NodeID]peerState
}

type peerState struct {
	heard   time.Time
	said    readiness
	full    bool  // its store refuses growth
	clients int64 // connected to it
	// oldGateways are connected to this node, and of an earlier release. Others ask it itself.
	oldGateways int
	trip        time.Duration // of heartbeats, smoothed; 0: there was none
	told        [2]news       // what it was told of this node, last and before
}

// readiness is what a run of a node has said of whether it serves.
type readiness struct {
	run    uint64
	serves bool
	last   bool        // it ends: what it said before may come later, and says nothing
	epoch  unkai.Epoch // that it knew when it said so; 0: this node has known it since
}

const (
	// smooth is the share of an older round trip in the mean: 1-1/smooth.
	smooth = 4
	// forgetAfter is for how long a node that is no member is remembered.
	forgetAfter = time.Minute
)

// change changes what is known of a node.
func (t *peerTable) change(id unkai.NodeID, f func(*peerState)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.known == nil {
		t.known = map[unkai.NodeID]peerState{}
	}
	p := t.known[id]
	f(&p)
	t.known[id] = p
}

func (t *peerTable) of(id unkai.NodeID) peerState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.known[id]
}

// heartbeat notes what a node says of itself, and reports whether its run has just said that it
// serves no more.
func (t *peerTable) heartbeat(id unkai.NodeID, said readiness, full bool, clients int64) (ends bool) {
	t.change(id, func(p *peerState) {
		p.heard, p.full, p.clients = time.Now(), full, clients
		same := p.said.run == said.run
		if same && p.said.last || same && p.said.serves == said.serves && !said.last {
			return
		}
		ends = said.last || same && p.said.serves
		p.said = said
	})
	return ends
}

// answered notes how long a node took to answer a heartbeat.
func (t *peerTable) answered(id unkai.NodeID, took time.Duration) {
	t.change(id, func(p *peerState) {
		if p.trip != 0 {
			took = p.trip + (took-p.trip)/smooth
		}
		p.heard, p.trip = time.Now(), took
	})
}

// serves reports whether the run of a node to which this one is connected has said that
// it serves. A node that rejoins says so when it is a new incarnation, so before it counts
// the topology that says as much has to be known here.
func (t *peerTable) serves(id unkai.NodeID, run uint64, known unkai.Epoch) (yes bool) {
	p := t.of(id).said
	if run == 0 || p.run != run || !p.serves || p.epoch > known {
		return false
	}
	if p.epoch != 0 { // later ones change nothing
		t.change(id, func(now *peerState) {
			if now.said == p {
				now.said.epoch = 0
			}
		})
	}
	return true
}

// forget drops nodes that are no members and have not been heard of late.
func (t *peerTable) forget(top *topology.Topology) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.known, func(id unkai.NodeID, p peerState) bool {
		_, member := top.Node(id)
		return !member && time.Since(p.heard) > forgetAfter
	})
}

// forgetStrangers drops the addresses of nodes that have been no members for a while, which would be
// dialled for ever. It notes since when. Who is about to join tells its address again.
func (m *Membership) forgetStrangers(top *topology.Topology, since map[unkai.NodeID]time.Time) {
	for _, id := range m.others() {
		at, noted := since[id]
		switch _, member := top.Node(id); {
		case member:
			delete(since, id)
		case !noted:
			since[id] = time.Now()
		case time.Since(at) > forgetAfter:
			delete(since, id)
			m.book.Remove(id)
		}
	}
}

// IsFull reports whether a node's store refuses growth, as last reported.
func (m *Membership) IsFull(id unkai.NodeID) bool { return m.peers.of(id).full }

// ClientCount is how many clients a node has, as last reported.
func (m *Membership) ClientCount(id unkai.NodeID) int64 { return m.peers.of(id).clients }

// RoundTripTime is how long a node takes to answer a heartbeat, the mean of the last few; 0:
// unknown.
func (m *Membership) RoundTripTime(id unkai.NodeID) time.Duration { return m.peers.of(id).trip }

// ServingFunc tells which nodes answer, and hold what this topology says that they hold. A
// connection alone says less: it is there as soon as a process is, which may have lost
// everything. This node counts as one of them.
func (m *Membership) ServingFunc(top *topology.Topology) func(unkai.NodeID) bool {
	return func(id unkai.NodeID) bool {
		return id == m.cfg.Self.ID || id != 0 && m.peers.serves(id, m.run(id), top.Epoch)
	}
}

// InServiceFunc is Serves, but for this node, which may be starting or stopping, too.
func (m *Membership) InServiceFunc(top *topology.Topology) func(unkai.NodeID) bool {
	others := m.ServingFunc(top)
	return func(id unkai.NodeID) bool {
		if id == m.cfg.Self.ID {
			return m.cfg.IsReady()
		}
		return others(id)
	}
}

// leader is the node that brings jobs forward, as far as this one knows; 0: no manager is
// reachable.
func (m *Membership) leader(top *topology.Topology) unkai.NodeID {
	return top.Leader(m.InServiceFunc(top), m.IsReachable)
}
