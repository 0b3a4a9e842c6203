package sim

import (
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// endpointOf returns the endpoint of a running node, or nil.
func (sim *Simulation) endpointOf(id kv.NodeID) *endpoint {
	for _, h := range sim.hosts {
		if h.endpoint != nil && h.endpoint.id == id {
			return h.endpoint
		}
	}
	return nil
}

// isConnected reports whether messages pass between a and b in both directions.
func (sim *Simulation) isConnected(a, b *endpoint) bool {
	isStalled := !sim.cfg.ShortStalls && (a.host.isStalled() || b.host.isStalled())
	return !a.dead && !b.dead && !isStalled && !sim.isCut(a, b) && !sim.isCut(b, a)
}

// isCut reports whether the network drops the messages from one process to another.
func (sim *Simulation) isCut(from, to *endpoint) bool {
	return sim.cut[from.host.number][to.host.number] || from != to && (sim.cutOff == from || sim.cutOff == to)
}

// recheckLinks simulates failure detection. It schedules an update for each link whose real state
// differs from what its endpoint believes.
func (sim *Simulation) recheckLinks() {
	for _, e := range sim.liveEndpoints() {
		e.mu.Lock()
		others := slices.Collect(maps.Keys(e.addrs))
		e.mu.Unlock()
		slices.Sort(others)
		for _, id := range others {
			if id == e.id || sim.reachableBootID(e, id) == e.connectedBootID(id) {
				continue
			}
			wait := time.Duration(50+sim.bus.rng.IntN(250)) * time.Millisecond // Time to reconnect
			if e.connectedBootID(id) != 0 {
				o := sim.endpointOf(id)
				if o != nil && !o.dead && sim.cfg.LargeCluster && !slices.ContainsFunc(e.pending, func(q *call) bool { return q.to == id }) {
					continue // Detected only when a request is sent
				}
				wait = sim.detectionDelay()
				if o == nil || o.dead || o.bootID != e.connectedBootID(id) {
					wait = sim.messageDelay() // The peer's OS resets the connection
				}
			}
			sim.bus.scheduleAfter(wait, &event{name: "update link", from: e.id, to: id, do: func() { sim.updateLink(e, id) }})
		}
	}
}

// detectionDelay returns how long a node takes to detect an unresponsive peer.
func (sim *Simulation) detectionDelay() time.Duration {
	return time.Duration(400+sim.bus.rng.IntN(100)) * time.Millisecond
}

func (sim *Simulation) canReach(e *endpoint, id kv.NodeID) bool {
	o := sim.endpointOf(id)
	e.mu.Lock()
	addr := e.addrs[id]
	e.mu.Unlock()
	if o == nil || o.addr != addr || !sim.isConnected(e, o) {
		return false
	}
	mismatch := e.shakeHands(o)
	if mismatch != nil {
		sim.bus.scheduleAfter(sim.messageDelay(), &event{name: "handshake rejected", from: id, to: e.id, do: func() {
			if !e.dead {
				go e.participant.Load().OnMismatch(*mismatch)
			}
		}})
	}
	return mismatch == nil
}

// shakeHands returns nil if listener accepts connections from e.
// A node's recovery.Participant supplies its handshake ID, which is the cluster ID until a recovery replaces it.
// The handshake fails if the two IDs differ and neither is 0, unless the listener's peer.Lineage has e's ID as
// its alias. IsMember is true because canReach has found the listener at its known address.
func (e *endpoint) shakeHands(listener *endpoint) *peer.Mismatch {
	from, to := e.participant.Load(), listener.participant.Load()
	if from == nil || to == nil {
		return nil
	}
	m := peer.Mismatch{Node: listener.id, Cluster: to.HandshakeID(), Lineage: to.Lineage(e.id, e.isGateway),
		IsMember: true}
	if m.Admits(m.Cluster, from.HandshakeID()) {
		return nil
	}
	return new(m)
}

// reachableBootID returns the boot of a node to which e could connect, or 0.
func (sim *Simulation) reachableBootID(e *endpoint, id kv.NodeID) uint64 {
	if !sim.canReach(e, id) {
		return 0
	}
	return sim.endpointOf(id).bootID
}

func (sim *Simulation) updateLink(e *endpoint, id kv.NodeID) {
	bootID := sim.reachableBootID(e, id)
	e.mu.Lock()
	oldBootID := e.up[id]
	e.up[id] = bootID
	e.onLivenessChange()
	e.mu.Unlock()
	if oldBootID != 0 && bootID == 0 {
		delete(e.sessions, id)
		e.failCalls(id)
	}
}

// liveEndpoints returns the endpoints of the running nodes and gateways.
func (sim *Simulation) liveEndpoints() (live []*endpoint) {
	for _, h := range sim.hosts {
		if h.endpoint != nil && !h.endpoint.dead {
			live = append(live, h.endpoint)
		}
	}
	return append(live, sim.gateways...)
}

// closeGracefully ends the connections to a node as the transport's final frame does. The responses in
// flight still arrive, and requests that the node has not received count as not executed.
// A delivered call without a response fails with peer.ErrConnLost when endProcess runs.
func (sim *Simulation) closeGracefully(server *endpoint) {
	for _, e := range sim.liveEndpoints() {
		if !sim.isConnected(e, server) {
			continue
		}
		e.MarkStopping(server.id, server.bootID)
		for _, q := range slices.Clone(e.pending) {
			if q.to != server.id {
				continue
			}
			if q.outlivesLink = q.hasResponse; !q.isDelivered {
				q.isRefused = true
				e.finishCall(q, nil, peer.ErrUnreachable)
			}
		}
	}
}
