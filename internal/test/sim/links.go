package sim

import (
	"maps"
	"slices"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// endpointOf returns the endpoint of a running node, or nil.
func (sim *Simulation) endpointOf(id unkai.NodeID) *endpoint {
	for _, h := range sim.hosts {
		if h.endpoint != nil && h.endpoint.id == id {
			return h.endpoint
		}
	}
	return nil
}

// isConnected reports whether messages pass between a and b in both directions.
func (sim *Simulation) isConnected(a, b *endpoint) bool {
	i, j := a.host.number, b.host.number
	return !a.dead && !b.dead && !a.host.isStalled() && !b.host.isStalled() && !sim.cut[i][j] && !sim.cut[j][i]
}

// recheckLinks simulates failure detection. It schedules an update for each link whose real state
// differs from what its endpoint believes.
func (sim *Simulation) recheckLinks() {
	for _, h := range sim.hosts {
		e := h.endpoint
		if e == nil || e.dead {
			continue
		}
		e.mu.Lock()
		others := slices.Collect(maps.Keys(e.addrs))
		e.mu.Unlock()
		slices.Sort(others)
		for _, id := range others {
			if id == e.id || sim.canReach(e, id) == e.IsAlive(id) {
				continue
			}
			wait := time.Duration(50+sim.bus.rng.IntN(250)) * time.Millisecond // Time to reconnect
			if e.IsAlive(id) {
				o := sim.endpointOf(id)
				if o != nil && !o.dead && sim.cfg.LargeCluster && !slices.ContainsFunc(e.pending, func(q *call) bool { return q.to == id }) {
					continue // Detected only when a request is sent
				}
				wait = sim.detectionDelay()
				if o == nil || o.dead {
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

func (sim *Simulation) canReach(e *endpoint, id unkai.NodeID) bool {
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
func (e *endpoint) shakeHands(listener *endpoint) *peer.Mismatch {
	from, to := e.participant.Load(), listener.participant.Load()
	if from == nil || to == nil {
		return nil
	}
	m := peer.Mismatch{Node: listener.id, Cluster: to.HandshakeID(), Lineage: to.Lineage(e.id), IsMember: true}
	if m.Admits(m.Cluster, from.HandshakeID()) {
		return nil
	}
	return new(m)
}

func (sim *Simulation) updateLink(e *endpoint, id unkai.NodeID) {
	var bootID uint64
	if sim.canReach(e, id) {
		bootID = sim.endpointOf(id).bootID
	}
	e.mu.Lock()
	oldBootID := e.up[id]
	e.up[id] = bootID
	e.mu.Unlock()
	if oldBootID != 0 && bootID == 0 {
		e.failCalls(id)
	}
}
