package peer

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

// remoteCounters holds the statistics of a remote. It is guarded by remote.mu.
type remoteCounters struct {
	live     []*outbound // Open or being dialed
	closed   api.Link    // Totals of closed connections
	connects int64
}

// ConnStats describes the outbound connections to each known node. The links have only their counters.
func (t *Transport) ConnStats() map[kv.NodeID]api.Link {
	out := map[kv.NodeID]api.Link{}
	for id, r := range *t.peers.Load() { // The map is copy-on-write
		out[id] = r.connStats()
	}
	return out
}

func (r *remote) connStats() api.Link {
	r.mu.Lock()
	defer r.mu.Unlock()
	sum := r.counters.closed
	sum.Connects = r.counters.connects
	sum.Rejected += r.unreachableCalls.Load()
	for _, o := range r.counters.live {
		o.mu.Lock()
		o.addStatsTo(&sum)
		sum.InFlight += o.callsInFlight()
		sum.QueuedBytes += o.queuedBytes
		o.mu.Unlock()
	}
	return sum
}

// addStatsTo adds the connection's cumulative counters to sum. fc.mu must be held.
func (fc *framedConn) addStatsTo(sum *api.Link) {
	sum.Calls += fc.stats.Calls
	sum.Rejected += fc.stats.Rejected
	sum.Timeouts += fc.stats.Timeouts
	sum.Lost += fc.stats.Lost
	sum.BytesIn += fc.stats.BytesIn
	sum.BytesOut += fc.stats.BytesOut
}

func (r *remote) trackConn(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counters.live = append(r.counters.live, o)
}

// untrackConn moves a closed connection's statistics to the totals. It holds r.mu for both steps, so
// connStats counts the connection exactly once. o.mu follows r.mu in the lock order.
func (r *remote) untrackConn(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counters.live = slices.DeleteFunc(r.counters.live, func(x *outbound) bool { return x == o })
	o.mu.Lock()
	defer o.mu.Unlock()
	o.addStatsTo(&r.counters.closed)
}
