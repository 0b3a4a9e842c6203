package coordinator

import (
	"math"
	"math/bits"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// This file chooses the replicas of a direct read by distance, and hedges slow reads. See
// docs/decisions/requests.md#reads-across-distances.
//
// A direct read requests the value from one replica, the value source, and only the version from the others.

func (c *Coordinator) roundTrip(id kv.NodeID) time.Duration {
	if id == c.cfg.Self || c.cfg.RoundTrip == nil {
		return 0
	}
	return c.cfg.RoundTrip(id)
}

func (c *Coordinator) isSoleReplica(route *topology.Route) bool {
	return len(route.Members) == 1 && route.Members[0] == c.cfg.Self
}

// farthestRoundTrip returns the longest round trip to the given members of a route.
func (c *Coordinator) farthestRoundTrip(route *topology.Route, members quorum.Mask) time.Duration {
	return distance.Farthest(route.Members, members, c.roundTrip)
}

// pickValueSource returns the candidate that should supply the value, or -1 if there is none. That
// is the local replica, or else the nearest. Among equally near ones it is the first in the route:
// first replicas are spread evenly, and they have the key's latest write in their cache.
func (c *Coordinator) pickValueSource(route *topology.Route, candidates quorum.Mask) int {
	if self := c.selfIndex(route); self >= 0 && candidates.Has(self) {
		return self
	}
	if candidates == 0 {
		return -1
	}
	return bits.TrailingZeros64(uint64(distance.Nearest(route.Members, candidates, c.roundTrip)))
}

// pickReadQuorum returns member source and enough of the nearest live members to show that a version
// is chosen.
//
// During a migration, that also takes a quorum of the other replica set (Joining). Among equally near members, a
// local source picks the next node ID, so that its requests go to few peers and share messages. With a remote
// source, the key's hash spreads the load.
func (c *Coordinator) pickReadQuorum(route *topology.Route, live quorum.Mask, source int, hash uint64) quorum.Mask {
	current := route.Write.Current
	current.Required = max(current.Required, route.Read.Current.Required)
	members := quorum.Mask(0).With(source)
	for _, group := range [...]quorum.Group{current, route.Write.Joining} {
		for (members & group.Members).Count() < group.Required {
			nearest := distance.Nearest(route.Members, live&group.Members&^members, c.roundTrip)
			switch {
			case nearest == 0:
				return quorum.FirstN(len(route.Members)) // Members that appear dead may still respond
			case route.Members[source] == c.cfg.Self:
				members = members.With(distance.PickSuccessor(route.Members, nearest, c.cfg.Self))
			default:
				members = members.With(distance.PickByHash(nearest, hash))
			}
		}
	}
	return members
}

// readMore sends a direct read to the members that it has not contacted. If wantsValue is set, the nearest of them
// also returns the value.
func (w *worker) readMore(r *directRead, wantsValue bool) {
	members := r.tally.Unsent()
	var withValue quorum.Mask
	if wantsValue {
		candidates := members & w.c.replicasOf(r.Route).Up & r.Route.Write.Current.Members
		if i := w.c.pickValueSource(r.Route, candidates); i >= 0 {
			withValue = withValue.With(i)
		}
	}
	w.sendReads(r, members, withValue)
}

// never is a time since worker.waitStart that does not arrive.
const never = time.Duration(math.MaxInt64)

// scheduleHedge sets the time by which a replica at the given distance should have responded to reads. A batch waits
// for its last response anyway, so all of its reads are overdue at the same time.
func (w *worker) scheduleHedge(roundTrip time.Duration) {
	at := distance.HedgeDelay(roundTrip)
	if !w.waitStart.IsZero() {
		at += time.Since(w.waitStart)
	}
	if w.hedgeAt == never || at > w.hedgeAt {
		w.hedgeAt = at
		w.awaitsTransfer = false
	}
}

// hedgeReads sends the direct reads that are overdue to the remaining replicas. The first call for a deadline only
// extends it by the time that the missing values need to arrive. The versions that have arrived reveal their sizes.
func (w *worker) hedgeReads() {
	if !w.awaitsTransfer {
		w.awaitsTransfer = true
		w.hedgeAt += w.transferTime()
		return
	}
	w.hedgeAt = never
	for i := range w.reads {
		r := &w.reads[i]
		if t := r.task; t != nil && !w.c.isSoleReplica(r.Route) && r.tally.Unsent() != 0 {
			w.c.counters.hedged.Add(1)
			w.readMore(r, !r.tally.HasNewestValue())
			w.continueRead(t, w.advanceRead(r))
		}
	}
}

// transferTime returns how much later than their versions the missing values may arrive on a healthy network.
func (w *worker) transferTime() time.Duration {
	var bytes int
	var farthest time.Duration
	for i := range w.reads {
		if r := &w.reads[i]; r.task != nil && !r.tally.HasNewestValue() {
			bytes += r.found.ValueLen
			farthest = max(farthest, w.c.farthestRoundTrip(r.Route, r.tally.ValueSources()))
		}
	}
	return replica.TransferTime(bytes, farthest)
}
