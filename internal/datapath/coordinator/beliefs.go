package coordinator

import (
	"unkai/internal/base/atomicutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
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
	// The primary starts two strides above the clock, so that it outbids a node that has just coordinated the key
	// in its place. That node's ballot is typically one stride above the clock, and its accept has promised the
	// [kv.Ballot.Heir], which is another stride higher.
	if d.place.isPrimary {
		beliefs.ClockCounter += 2 * kv.Stride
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

func (c *Coordinator) replicasOf(route *topology.Route) nodestate.Replicas {
	return c.cfg.Peers.Load().Replicas(route)
}

// findOptional returns the members that a round or a direct read does not wait for. A full replica cannot replace a
// slow one. It rejects writes, and so it also lacks the versions on which a read needs a quorum to agree.
func findOptional(replicas nodestate.Replicas, route *topology.Route) quorum.Mask {
	return replicas.Optional(route, replicas.Full)
}

func (c *Coordinator) isStalled(id kv.NodeID) bool {
	return c.cfg.Peers.Load().State(id) == nodestate.Stalled
}

// isCoordinator reports whether this node currently coordinates the key.
func (c *Coordinator) isCoordinator(key []byte, cache *kv.Placement) bool {
	top := c.cfg.Topology()
	return c.cfg.Peers.Load().KeyCoordinator(top, top.LocateKey(key, cache)) == c.cfg.Self
}

// mayHaveRival reports whether another node may coordinate the round's key. If so, the round prepares first, unless
// it already holds the key's promise (round.Round.OnTurn). A write that ignores the old value is safe without a
// prepare, but a rival could leave it in doubt.
//
// A turn normally excludes rivals (package handover). Three cases remain:
//   - Another replica precedes this node as the key's coordinator.
//   - The turn is contested.
//   - This node is slow, so other nodes may not wait for its permit.
func (c *Coordinator) mayHaveRival(d *driver) bool {
	isFallback := !d.place.isPrimary && !c.isCoordinator(d.key, &d.placement)
	return isFallback || d.turn.IsContested() || c.cfg.Peers.Load().IsSlow(c.cfg.Self)
}

// peerCounter returns a ballot counter that other replicas may have promised for any key of a bucket.
func (c *Coordinator) peerCounter(b kv.Bucket) uint64 {
	counter := c.peerCeiling.Load()
	if c.cfg.Turns != nil {
		counter = max(counter, c.cfg.Turns.PeerCounter(b))
	}
	return counter
}

// observeRejection keeps later ballots above a replica's ceiling. After a restart, a replica rejects the ballots below
// that ceiling for all new keys (register.VolatilePromises). Rounds would still succeed on the other replicas, so that
// replica would otherwise miss every new key. A ceiling above MaxSharedCounter is ignored, so that a replica that runs
// out of ballots does not use up this node's.
func (c *Coordinator) observeRejection(promised kv.Ballot) {
	if register.IsCeiling(promised) && promised.Counter() <= register.MaxSharedCounter {
		atomicutil.StoreMax(&c.peerCeiling, promised.Counter())
	}
}
