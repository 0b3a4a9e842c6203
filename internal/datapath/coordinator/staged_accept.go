package coordinator

import (
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
)

// A staged accept goes to some replicas first, and to the others once one of those has accepted it. An offer
// needs that order for safety. A coordinator whose replica is migrating away uses it too. If only departing
// replicas held a failed proposal, no later prepare would find it, and a purge could leave it in doubt.

// remainingMembers returns the members that store the bucket after its migration, if any.
func remainingMembers(route *topology.Route) quorum.Mask {
	if route.Joining {
		return route.Write.Joining.Members
	}
	return route.Write.Current.Members
}

// startStagedAccept sends r.item to the first replicas.
func (c *Coordinator) startStagedAccept(w *worker, r *round, first quorum.Mask, isOffer bool) bool {
	r.staged = append(r.staged[:0], r.item.Value...) // The batch may time out before the second stage
	r.item.Value = r.staged
	return c.startQuorumCall(w, r, first, func(req *request) {
		r.fillAccept(req)
		req.IsNewKey = isOffer
	})
}

// isInFirstStage reports whether the call is an accept that some members have not received.
func (q *quorumCall) isInFirstStage() bool {
	return q.phase == register.Accepting && q.sent != quorum.FirstN(len(q.requests))
}

// sendSecondStage sends the accept to the other members, even if the first ones form a quorum. It reports
// whether the call is decided. Otherwise w is notified.
func (c *Coordinator) sendSecondStage(w *worker, r *round, q *quorumCall) bool {
	q.mu.Lock()
	members := c.allMembers(r) &^ q.sent
	q.worker = w
	q.countLateVotes()
	q.sent |= members
	q.pending += members.Count()
	isDecided := q.isDecided()
	q.decided = isDecided
	q.mu.Unlock()
	return q.sendCounted(members, func(req *request) {
		r.fillRequest(req)
		r.fillAccept(req)
	}) || isDecided
}
