package coordinator

import (
	"slices"

	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
)

// A CASPaxos round loses time if it picks a ballot that replicas reject, or waits for an unhealthy replica. Each time
// a round loads the topology, the coordinator therefore passes it this node's beliefs about the other nodes.
// Beliefs can also make the round refuse a write, but safety depends on none of them; see round.Beliefs.
//
// collectBeliefs first estimates the ballot counter to exceed. The estimate is higher on the key's primary, which
// precedes the fallbacks in the key's order of coordinators. It then classifies the replicas. A slow one responds
// much later than the others, and a stalled one is too slow to acknowledge writes (health.Monitor).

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
	beliefs.Live = c.liveMembers(view.Route)
	beliefs.Avoided = c.avoidedMembers(view.Route)
	beliefs.Full = c.fullMembers(view, d.place.now)
	if view.MinReplicas > 0 { // The namespace requires more replicas than a write quorum
		beliefs.Stalled = selectMembers(view.Route, c.isStalled)
	}
	return beliefs
}

// selectMembers returns the members of a route that meet a condition.
func selectMembers(route *topology.Route, isSelected func(unkai.NodeID) bool) (m quorum.Mask) {
	for i, id := range route.Members {
		if isSelected(id) {
			m = m.With(i)
		}
	}
	return m
}

func (c *Coordinator) isAlive(id unkai.NodeID) bool {
	return id != 0 && (c.cfg.Alive == nil || c.cfg.Alive(id))
}

func (c *Coordinator) isUp(id unkai.NodeID) bool { return id == c.cfg.Self || c.isAlive(id) }

func (c *Coordinator) isSlow(id unkai.NodeID) bool { return c.cfg.Slow != nil && c.cfg.Slow(id) }

func (c *Coordinator) isFull(id unkai.NodeID) bool { return c.cfg.Full != nil && c.cfg.Full(id) }

func (c *Coordinator) isStalled(id unkai.NodeID) bool {
	return c.cfg.Stalled != nil && c.cfg.Stalled(id)
}

// liveMembers returns the members of a route that appear to be alive.
func (c *Coordinator) liveMembers(route *topology.Route) quorum.Mask {
	return selectMembers(route, c.isUp)
}

// avoidedMembers returns the slow members of a route, or none if a quorum needs one of them. An avoided replica
// serves no direct read. A round waits for it only if another replica fails, or if the namespace has a higher W
// than the cluster. The replica still receives each write for which its connection has space, and its response
// counts if it arrives.
func (c *Coordinator) avoidedMembers(route *topology.Route) quorum.Mask {
	slow := selectMembers(route, c.isSlow)
	if slow == 0 {
		return 0
	}
	others := c.liveMembers(route) &^ slow &^ selectMembers(route, c.isFull)
	if !route.Write.IsMet(others) || !route.Read.IsMet(others) {
		return 0
	}
	return slow
}

// fullNodes caches Config.Full, so that writes take no lock for it.
type fullNodes struct {
	updatedAt int64 // Unix milliseconds
	ids       []unkai.NodeID
}

// fullNodesTTL, in milliseconds, is well below the interval of the heartbeats that report a full node.
const fullNodesTTL = 50

func (c *Coordinator) fullMembers(view *round.View, now int64) quorum.Mask {
	if c.cfg.Full == nil {
		return 0
	}
	full := c.fullCache.Load()
	if full == nil || max(now-full.updatedAt, full.updatedAt-now) > fullNodesTTL {
		full = &fullNodes{updatedAt: now}
		for _, id := range view.Topology().NodeIDs() {
			if c.cfg.Full(id) {
				full.ids = append(full.ids, id)
			}
		}
		c.fullCache.Store(full)
	}
	return selectMembers(view.Route, func(id unkai.NodeID) bool { return slices.Contains(full.ids, id) })
}

// isCoordinator reports whether this node currently coordinates the key.
func (c *Coordinator) isCoordinator(key []byte, cache *unkai.Placement) bool {
	top := c.cfg.Topology()
	place := top.LocateKey(key, cache)
	if id := top.Coordinator(place, func(id unkai.NodeID) bool { return c.isUp(id) && !c.isSlow(id) }); id != 0 {
		return id == c.cfg.Self
	}
	return top.Coordinator(place, c.isUp) == c.cfg.Self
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
	if isFallback || d.turn.IsContested() || c.isSlow(c.cfg.Self) {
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
			return c.isAlive(id) && !c.isSlow(id)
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
