package peer

import (
	"cmp"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

// ConnStats describes this node's outbound connections to one other node.
type ConnStats struct {
	Node kv.NodeID
	// Link lacks the round trip and the text of Node. Up may mean presumed reachable; see Transport.IsAlive.
	api.Link
}

// remoteCounters holds the statistics of a remote. It is guarded by remote.mu.
type remoteCounters struct {
	live     []*outbound // Open or being dialed
	closed   Stats       // Totals of closed connections
	connects int64
}

// ConnStats returns the statistics for all known nodes, sorted by ID.
func (t *Transport) ConnStats() []ConnStats {
	peers := *t.peers.Load() // The map is copy-on-write
	out := make([]ConnStats, 0, len(peers))
	for _, r := range peers {
		out = append(out, r.connStats())
	}
	slices.SortFunc(out, func(a, b ConnStats) int { return cmp.Compare(a.Node, b.Node) })
	return out
}

func (r *remote) connStats() ConnStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := ConnStats{Node: r.id, Up: r.transport.IsAlive(r.id), Connects: r.counters.connects}
	s := r.counters.closed
	for _, o := range r.counters.live {
		o.mu.Lock()
		s.add(&o.stats)
		c.InFlight += o.callsInFlight()
		c.QueuedBytes += o.queuedBytes
		o.mu.Unlock()
	}
	c.Calls = s.Calls
	c.Timeouts = s.Timeouts
	c.Lost = s.Lost
	c.BytesIn = s.BytesIn
	c.BytesOut = s.BytesOut
	c.Rejected = s.Busy + r.unreachableCalls.Load() // Busy counts the calls that met a full queue
	return c
}

func (r *remote) trackConn(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counters.live = append(r.counters.live, o)
}

// untrackConn moves a closed connection's statistics to the totals. It holds r.mu for both steps, so
// connStats counts the connection exactly once. addStatsTo takes o.mu, which follows r.mu in the lock order.
func (r *remote) untrackConn(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counters.live = slices.DeleteFunc(r.counters.live, func(x *outbound) bool { return x == o })
	o.addStatsTo(&r.counters.closed)
}
