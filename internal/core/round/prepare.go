package round

// This file holds Paxos phase 1, which finds the key's newest record and blocks lower ballots. A Round runs it when
// no shortcut applies (start.go).
//
//  1. prepare requests promises for a new ballot.
//  2. onPromises gets a Tally of the responses: t.ok has the replicas that have promised, and t.holders those with
//     the newest record. That record becomes the base, to which the driver applies the operations.
//  3. onAppliedToPromised proposes the result (accept.go), unless the base is unchanged and needs no write-back.
//     A base needs one if, for example, it may not be chosen yet, or repair or a migration needs it on the local or
//     a joining replica (needsReplication).
//
// If the round is in doubt, step 2 first uses the promises to learn what became of its attempts (doubt.go).

// prepare starts phase 1 with a new ballot, which r.memory records as used. The request can let a replica omit
// the value that this node has (ValueOf), skip the fsync of a new key's promise (MayStayInMemory), and use the
// space that it keeps for deletes (UsesReserve).
func (r *Round) prepare() Action {
	r.ballot = r.nextBallot()
	r.memory.recordSent(r.ballot)
	r.request = Request{
		To:              r.view.Route.Prepare.Members(),
		Ballot:          r.ballot,
		ValueOf:         r.omissibleVersion(),
		MayStayInMemory: r.isNewKey(),
		UsesReserve:     r.canUseReserve(),
	}
	return Prepare
}

// onPromises continues after Prepare.
// mayBePurged means that the local replica has agreed to purge the key since the local read began.
// A missing attempt may then have been chosen, deleted and purged (isOutranked).
func (r *Round) onPromises(t *Tally, mayBePurged bool) Action {
	if !r.view.Route.Prepare.IsMet(t.ok) {
		return r.onPrepareFailed(t)
	}
	r.promised = r.ballot
	r.base = base{
		Record:         t.newest,
		member:         t.holder,
		needsWriteBack: !r.isNewestSettled(t) || r.needsReplication(t),
	}
	if r.IsInDoubt() {
		return r.resolveAttempts(t, mayBePurged)
	}
	// Read repair. While the local replica is behind, every operation on the key needs a prepare.
	isBehind := t.ok&^t.holders&r.view.selfMask() != 0
	r.base.needsWriteBack = r.base.needsWriteBack || isBehind
	return r.apply(forPrepare)
}

// onPrepareFailed continues without a quorum. A round in doubt may first wait for the replicas that may have an
// attempt. Each reports its previous promise, which shows whether another proposer's prepare may have seen the attempt.
// The round records that now, because its ballot overwrites those promises, except on the replicas that refused it.
func (r *Round) onPrepareFailed(t *Tally) Action {
	if r.needsHoldersResponse(t) {
		return Await
	}
	r.doubt.recordPromises(t, t.refused)
	return r.onQuorumMissed(t)
}

// isNewestSettled reports whether the newest record of a prepare quorum may be returned as it is. An absent key
// needs a read quorum. With N=R=W=2, one promise is a prepare quorum, and that replica may have missed a topology
// change.
func (r *Round) isNewestSettled(t *Tally) bool {
	isAbsent := t.newest.Ballot == 0 && r.view.Route.Read.IsMet(t.ok)
	return isAbsent || t.isChosen()
}

func (r *Round) onAppliedToPromised() Action {
	switch {
	case r.IsInDoubt():
		// An attempt that was not chosen can still be, until a value with a higher ballot is.
		return r.accept()
	case !r.effect.isChanged && !r.base.needsWriteBack:
		// Safety: the promises are also the responses of a read; see onVersions.
		return r.succeed()
	case r.lacksSpace():
		return r.refuse(NoSpace)
	case r.lacksMinReplicas():
		return r.refuse(TooFewReplicas)
	}
	return r.accept()
}
