package coordinator

import (
	"context"

	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/datapath/replica"
)

// A conditional write of a key without a record waits for one fsync, because the replicas keep their
// promises in memory (register.VolatilePromises). With three replicas it also takes one round trip, because
// the prepare travels with the accept (register.State.AcceptOffer).

// isNewKey reports whether the round's first attempt may rely on promises in memory. A full replica must
// reject the prepare, and the restore of a corrupt record needs stored promises.
func (c *Coordinator) isNewKey(r *round) bool {
	for t := r.serving; t != nil; t = t.next {
		if t.ensure != nil {
			return false
		}
	}
	return r.tries == 0 && !r.useReserve && r.call.Status == replica.OK && r.call.Found.Record.Ballot == 0 &&
		r.top.SupportsVolatilePromises() && !c.needsFullReplica(r)
}

// tryPromiseLocally starts an offer at the proposer's ballot, and reports whether it could. Both other
// replicas must be healthy, because the local accept would otherwise add a second fsync.
func (c *Coordinator) tryPromiseLocally(r *round) bool {
	route := r.route
	if len(route.Members) != 3 || route.Migrating || route.Write.Current.Required != 2 || r.minReplicas != 0 {
		return false
	}
	if !c.isNewKey(r) || c.liveMembers(route)&^c.avoidedMembers(route) != c.allMembers(r) || c.mayHaveRival(r) {
		return false
	}
	r.call.Ballot = r.proposer.Ballot
	return c.reserved.reserveBallot(r.call.Ballot) == nil && c.cfg.Local.PromiseIfAbsent(&r.call) // sendPrepare reports an error
}

// sendOffer sends r.item to the other replicas, which accept it if they have no value.
func (c *Coordinator) sendOffer(w *worker, r *round) bool {
	c.recordProposal(r)
	return c.startStagedAccept(w, r, c.allMembers(r)&^quorum.Mask(0).With(r.self), true)
}

// observeRejection keeps later ballots above a replica's ceiling. The other replicas form a quorum, so a
// replica that has restarted would otherwise miss every new key.
func (c *Coordinator) observeRejection(promised unkai.Ballot) {
	if register.IsCeiling(promised) && promised.Counter() <= register.MaxSharedCounter {
		atomicutil.StoreMax(&c.peerCeiling, promised.Counter())
	}
}

// IsReserved reports whether the persisted reservation covers a ballot. If not, it asks RunReservations to
// extend it.
func (c *Coordinator) IsReserved(b unkai.Ballot) bool {
	if b.Counter() <= c.reserved.upTo.Load() {
		return true
	}
	if b.Counter() <= register.MaxSharedCounter {
		select {
		case c.wantedBallots <- b:
		default:
		}
	}
	return false
}

// RunReservations extends the reservation for the ballots of other coordinators until ctx ends.
func (c *Coordinator) RunReservations(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case b := <-c.wantedBallots:
			_ = c.reserved.reserveBallot(b) // After a failure, the replica keeps writing its promises to the store
		}
	}
}
