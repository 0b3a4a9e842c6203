package sim

import (
	"time"

	"unkai/internal/core/kv"
)

// Distances holds the round trips between sites, indexed by site number. Host i is at site
// i % len(Distances), so sites and zones coincide if Config.Zones is len(Distances).
type Distances [][]time.Duration

// ThreeSites returns sites a, b and c with round trips of 20 ms (a-b), 60 ms (a-c) and 70 ms (b-c).
func ThreeSites() Distances {
	const ab, ac, bc = 20 * time.Millisecond, 60 * time.Millisecond, 70 * time.Millisecond
	return Distances{{0, ab, ac}, {ab, 0, bc}, {ac, bc, 0}}
}

// oneWay returns the delay that distance adds to a message between two hosts.
func (d Distances) oneWay(from, to *host) time.Duration {
	if len(d) == 0 || to == nil {
		return 0
	}
	return d[from.number%len(d)][to.number%len(d)] / 2
}

// hostOf returns the host that last ran a node, or nil. Any goroutine may call it.
func (sim *Simulation) hostOf(id kv.NodeID) *host {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.hostByID[id]
}

// MinRoundTrip implements peer.Network.
func (e *endpoint) MinRoundTrip(id kv.NodeID) time.Duration { return e.RoundTrip(id) }

// RoundTrip implements peer.Network. It returns the round trip without jitter and faults.
func (e *endpoint) RoundTrip(id kv.NodeID) time.Duration {
	e.mu.Lock()
	_, measured := e.up[id]
	e.mu.Unlock()
	if !measured {
		return 0
	}
	return 2 * (time.Duration(e.sim.linkDelay.Load()) + minMessageDelay + e.sim.cfg.Distances.oneWay(e.host, e.sim.hostOf(id)))
}
