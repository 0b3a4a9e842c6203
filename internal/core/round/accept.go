package round

import "unkai/internal/core/quorum"

// This file holds Paxos phase 2 of a Round. The round proposes its item, and succeeds if a write quorum accepts it.
// A change that misses the quorum but may be on some replica becomes an attempt (doubt.go).

// accept starts phase 2.
//
// A coordinator whose replica is migrating away sends the accept to the remaining replicas first. If only
// departing replicas held an attempt, no later prepare would find it, and a purge could leave it in doubt.
func (r *Round) accept() Action {
	to := r.view.AllMembers()
	remaining := r.remainingMembers()
	if r.view.Route.Migrating && remaining&r.view.selfMask() == 0 {
		to = remaining
	}
	r.requestAccept(to)
	return Accept
}

// remainingMembers returns the members that store the bucket after its migration, if any.
func (r *Round) remainingMembers() quorum.Mask {
	if r.view.Route.Joining {
		return r.view.Route.Write.Joining.Members
	}
	return r.view.Route.Write.Current.Members
}

// requestAccept builds the request. ValueOf names a stored version whose value the replicas reuse (omitted_value.go).
func (r *Round) requestAccept(to quorum.Mask) {
	r.memory.recordSent(r.ballot)
	r.request = Request{
		To:          to,
		Ballot:      r.ballot,
		NextBallot:  r.ballot.Heir(),
		ValueOf:     r.omittedVersion(),
		UsesReserve: r.canUseReserve(),
	}
}

// onAccepts continues after an Offer, an Accept or a CompleteAccept. The driver normally waits until a quorum has
// accepted, a quorum is impossible, or a CompleteAccept is due (Tally.IsDecided).
//
// Once one member has accepted, a CompleteAccept sends the accept to the members that the first request left out.
//
// Each member in t.sent is ok, refused, unknown or pending. A member that has refused will not apply the accept.
// The response of an unknown member is lost, so it may apply the accept at any time.
func (r *Round) onAccepts(t *Tally) Action {
	switch {
	case t.canCompleteAccept():
		r.request.To = r.view.AllMembers() &^ t.sent
		return CompleteAccept
	case t.isAccepted(t.ok):
		return r.onChosen(t)
	case t.ok|t.unknown == 0 && r.mayGetResponse(t, t.sent):
		// Only the missing responses can show that no replica holds the proposal. A later prepare may not,
		// because a key without a record may have been purged.
		return Await
	}
	return r.onAcceptFailed(t)
}

func (r *Round) onChosen(t *Tally) Action {
	mayHold := t.sent &^ t.refused &^ t.unknown // A local accept that is pending waits only for its fsync
	if mayHold&r.view.selfMask() == 0 {
		r.memory.recordUnsettled(r.ballot)
	}
	return r.succeed()
}

func (r *Round) onAcceptFailed(t *Tally) Action {
	r.memory.recordUnsettled(r.ballot)
	holders := t.sent &^ t.refused
	if holders != 0 {
		r.observe(r.ballot.Heir()) // The holders have promised it
	}
	// The write-back of an unchanged record is no attempt: the operations may run again whatever becomes of it.
	isChange := r.effect.isChanged || r.IsInDoubt()
	if holders != 0 && isChange {
		r.recordAttempt(holders)
		return r.save(r.onQuorumMissed(t))
	}
	return r.onQuorumMissed(t)
}

// mayGetResponse reports whether it is worth waiting for the response of one of the members.
// The members in t.avoided are slow.
func (r *Round) mayGetResponse(t *Tally, members quorum.Mask) bool {
	return members&t.pending()&r.beliefs.Live&^t.avoided != 0
}

// requiredReplicas returns how many replicas must accept the item, or 0 if a write quorum is enough. A namespace
// may require more for a write. Until then the round treats the write as an attempt, and proposes it again.
func (r *Round) requiredReplicas() int {
	if !r.effect.hasWrite { // Unlike isChanged, it excludes a read that removes an expired item
		return 0
	}
	return r.view.MinReplicas
}

// lacksMinReplicas reports whether fewer replicas appear able to accept the item than the namespace requires.
func (r *Round) lacksMinReplicas() bool {
	return !hasReplicas(r.view.Route, r.beliefs.Live&^r.beliefs.Stalled, r.requiredReplicas())
}
