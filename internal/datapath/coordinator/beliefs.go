package coordinator

import (
	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/core/peers"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
)

// collectBeliefs returns what a round should assume about the other nodes. It runs each time that the round loads the
// topology. Wrong beliefs cost time or make the round refuse a write, but safety depends on none of them.
func (c *Coordinator) collectBeliefs(d *driver, view *round.View) round.Beliefs {
	// If a replica has lacked the key's value, the round does not omit an unchanged value from its accepts.
	d.sendsValue = d.sendsValue || c.stripeFor(d.hash).takeLaggingKey(d.hash)
	beliefs := round.Beliefs{
		ClockCounter: register.ClockCounter(d.place.now),
		PeerCounter:  c.peerCounter(d.place.bucket),
		SendsValue:   d.sendsValue,
	}
	// The primary outbids a ballot just promised to a fallback coordinator. The fallback's new ballot is typically one
	// Stride of counters above the clock, and its accept promises another Stride (unkai.Ballot.Heir).
	if d.place.isPrimary {
		beliefs.ClockCounter += 2 * unkai.Stride
	}
	if view.HasOneReplica() && view.Self == 0 { // Self is this node's index in the route, or -1
		return beliefs
	}
	replicas := c.replicasOf(view.Route)
	beliefs.Live = replicas.Up
	beliefs.Avoided = findOptional(replicas, view.Route)
	beliefs.Full = replicas.Full
	beliefs.Stalled = replicas.Stalled
	return beliefs
}

func (c *Coordinator) replicasOf(route *topology.Route) peers.Replicas {
	return c.cfg.Peers.Load().Replicas(route)
}

// findOptional returns the members that a round or a direct read does not wait for. A full replica cannot replace a
// slow one. It rejects writes, and so it also lacks the versions on which a read needs a quorum to agree.
func findOptional(replicas peers.Replicas, route *topology.Route) quorum.Mask {
	return replicas.Optional(route, replicas.Full)
}

func (c *Coordinator) isStalled(id unkai.NodeID) bool {
	return c.cfg.Peers.Load().State(id) == peers.Stalled
}

// isCoordinator reports whether this node currently coordinates the key.
func (c *Coordinator) isCoordinator(key []byte, cache *unkai.Placement) bool {
	top := c.cfg.Topology()
	return c.cfg.Peers.Load().KeyCoordinator(top, top.LocateKey(key, cache)) == c.cfg.Self
}

// mayHaveRival reports whether another node may coordinate the round's key. If so, the round prepares first, unless
// it already holds the key's promise (round.Round.OnTurn). A write that ignores the old value is safe without a
// prepare, but a rival could leave it in doubt.
//
// The round has its turn, which normally means a permit from each other replica (package handover). However, nodes
// do not always wait for a slow node's permit, and nodes before 0.6.0 request none. Such an old node may be active if
// it precedes this one as coordinator, or if the local record has its seat (proposer ID). That second check ignores
// a replica that is down or slow. A slow replica's missing permit makes the turn contested instead.
func (c *Coordinator) mayHaveRival(d *driver) bool {
	isFallback := !d.place.isPrimary && !c.isCoordinator(d.key, &d.placement)
	// A contested turn lacks the permit of a reachable node.
	if isFallback || d.turn.IsContested() || c.cfg.Peers.Load().IsSlow(c.cfg.Self) {
		return true
	}
	// The remaining candidate is the node that last proposed or prepared the local replica's record.
	rec := &d.call.Found.Record
	last := max(rec.Ballot, rec.Promise)
	if last == 0 || last.Seat() == d.state.Ballot().Seat() {
		return false
	}
	view := d.state.View()
	for _, id := range view.Route.Members {
		if n, ok := view.Topology().Node(id); ok && n.Seat == last.Seat() {
			state := c.cfg.Peers.Load().State(id)
			return state != peers.Down && !state.IsSlow()
		}
	}
	return true
}

// peerCounter returns a ballot counter that other replicas may have promised for any key of a bucket.
func (c *Coordinator) peerCounter(b unkai.Bucket) uint64 {
	counter := c.peerCeiling.Load()
	if c.cfg.Turns != nil {
		counter = max(counter, c.cfg.Turns.PeerCounter(b))
	}
	return counter
}

// observeRejection keeps later ballots above a replica's ceiling; see register.VolatilePromises. The other replicas
// form a quorum, so a replica that has restarted would otherwise miss every new key.
// The ceiling is a ballot that the replica treats as promised for all keys without a value. One above
// MaxSharedCounter is ignored, so that a replica that runs out of ballots does not use up this node's.
func (c *Coordinator) observeRejection(promised unkai.Ballot) {
	if register.IsCeiling(promised) && promised.Counter() <= register.MaxSharedCounter {
		atomicutil.StoreMax(&c.peerCeiling, promised.Counter())
	}
}
