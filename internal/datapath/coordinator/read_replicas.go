package coordinator

import (
	"math"
	"math/bits"
	"time"

	"unkai"
	"unkai/internal/core/distance"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// This file chooses the replicas of a direct read by distance, and hedges slow reads. See
// docs/decisions/requests.md#reads-across-distances.
//
// A direct read requests the value from one replica, the value source, and only the version from the others.

func (c *Coordinator) roundTrip(id unkai.NodeID) time.Duration {
	if id == c.cfg.Self || c.cfg.RoundTrip == nil {
		return 0
	}
	return c.cfg.RoundTrip(id)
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

// missingValue reports whether a direct read lacks the value of the newest version that it has seen.
// size is the size of that value, or 0 if no replica has responded.
func (q *quorumCall) missingValue() (missing bool, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if member, ok := q.tally.NewestHolder(); ok {
		size = q.requests[member].Found.ValueLen
	}
	return !q.tally.HasNewestValue(), size
}

// planMoreReads returns the members that a direct read has not contacted. If wantValue is set, the nearest of
// them is also in withValue.
func (c *Coordinator) planMoreReads(q *quorumCall, wantValue bool) (members, withValue quorum.Mask) {
	members = q.tally.Unsent()
	if !wantValue {
		return members, 0
	}
	candidates := members & c.replicasOf(q.route).Up & q.route.Write.Current.Members
	if i := c.pickValueSource(q.route, candidates); i >= 0 {
		withValue = withValue.With(i)
	}
	return members, withValue
}

// never is a time since worker.waitStart that does not arrive.
const never = time.Duration(math.MaxInt64)

// scheduleHedge sets the time at which a direct read that was just sent to members is overdue.
func (w *worker) scheduleHedge(q *quorumCall, members quorum.Mask) {
	q.hedgeAt = distance.HedgeDelay(w.c.farthestRoundTrip(q.route, members))
	q.awaitsTransfer = false
	if !w.waitStart.IsZero() {
		q.hedgeAt += time.Since(w.waitStart)
	}
	w.nextHedge = min(w.nextHedge, q.hedgeAt)
}

// hedgeReads sends the overdue direct reads to the remaining replicas. waited is the time since
// waitStart.
func (w *worker) hedgeReads(started int, waited time.Duration) {
	w.nextHedge = never
	missingBytes := 0
	for i := range started {
		if q := w.tasks[i].quorumCall; q != nil {
			if missing, size := q.missingValue(); missing {
				missingBytes += size
			}
		}
	}
	for i := range started {
		t := &w.tasks[i]
		q := t.quorumCall
		if q == nil || q.tally.Unsent() == 0 {
			continue
		}
		missing, size := q.missingValue()
		if q.hedgeAt <= waited && missing && size > 0 && !q.awaitsTransfer {
			// Large values arrive later than their versions, also on a healthy network.
			q.hedgeAt += replica.TransferTime(missingBytes, w.c.farthestRoundTrip(q.route, q.tally.ValueSources()))
			q.awaitsTransfer = true
		}
		if q.hedgeAt > waited {
			w.nextHedge = min(w.nextHedge, q.hedgeAt)
			continue
		}
		w.c.counters.hedged.Add(1)
		members, withValue := w.c.planMoreReads(q, missing)
		if q.tryAddReads(members, withValue) && w.c.sendReads(q, members) {
			w.onQuorumRead(q)
		}
	}
}
