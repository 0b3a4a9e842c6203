package repair

import (
	"slices"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

const (
	// While clients write, a pass sends a request to every peer that shares a bucket with this node.
	// A node with many peers therefore skips ticks, and sends about requestsPerTick on average.
	// maxTicksPerPass bounds the time between passes, however many peers there are.
	requestsPerTick = 2
	maxTicksPerPass = 10
	// passesAfterEvent is how many passes run without skipping after a change of the topology or
	// of the reachable peers. Replicas are most likely to differ then.
	passesAfterEvent = 5
)

// passSchedule decides on which ticks a full pass runs. A tick comes every passInterval. Only the goroutine in
// Repairer.Run uses it, except for unfinished.
type passSchedule struct {
	// The state at the previous tick.
	epoch     kv.Epoch
	timestamp uint64 // Repairer.Timestamp, a logical time that a failover changes
	reachable []kv.NodeID

	skippedTicks int         // since the last full pass
	urgentPasses int         // the passes that remain after an event
	unfinished   atomic.Bool // a pass repaired something, or could not compare a bucket yet
}

// advanceSchedule is called on each tick. It reports whether a pass is due, and whether replicas
// are likely to differ.
func (r *Repairer) advanceSchedule(top *topology.View) (due, catchingUp bool) {
	s, timestamp := &r.schedule, r.Timestamp()
	reachable := slices.DeleteFunc(r.listPeers(top), func(id kv.NodeID) bool { return !r.Peers.Load().Responds(id) })
	if top.Epoch != s.epoch || timestamp != s.timestamp || !slices.Equal(reachable, s.reachable) {
		s.epoch = top.Epoch
		s.timestamp = timestamp
		s.reachable = reachable
		s.urgentPasses = passesAfterEvent
	}
	catchingUp = s.unfinished.Swap(false) || s.urgentPasses > 0
	s.urgentPasses = max(0, s.urgentPasses-1)
	s.skippedTicks++
	isEarly := s.skippedTicks*requestsPerTick < len(reachable) && s.skippedTicks < maxTicksPerPass
	if isEarly && !catchingUp {
		return false, false
	}
	s.skippedTicks = 0
	return true, catchingUp
}

// recordComparison makes the next tick run a pass if a bucket needs more work. An unreachable
// replica does not count, because its return is an event.
func (s *passSchedule) recordComparison(c *comparison) {
	foundWork := c.sent+c.rounds+c.failed > 0
	if foundWork || c.err != nil || c.missedReachable {
		s.unfinished.Store(true)
	}
}

// listPeers returns the nodes that share a bucket with this node.
func (r *Repairer) listPeers(top *topology.View) []kv.NodeID {
	r.pairs.mu.Lock()
	defer r.pairs.mu.Unlock()
	r.pairs.syncWithTopology(top, r.Self)
	ids := make([]kv.NodeID, len(r.pairs.all))
	for i, p := range r.pairs.all {
		ids[i] = p.peer
	}
	return ids
}
