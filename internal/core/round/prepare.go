package round

// This file holds Paxos phase 1 of a Round. A prepare quorum promises a new ballot and returns its records.
// The newest of them becomes the base, to which the driver applies the operations. The round then proposes
// the result (accept.go), unless the base is unchanged and needs no write-back. A write-back is an accept
// of the base itself, for example because it may not be chosen yet, or because repair or a migration
// needs it on the local or a joining replica (needsReplication).
//
// An attempt is a proposal that changes the key, has missed its quorum, and may be on some replica. A round
// with an attempt is in doubt, and uses the promises to learn what became of it (doubt.go).
//
// The driver is the caller that performs the round's I/O, and an Action is its next step. A Tally summarizes the
// responses. Its mask ok has the replicas that have promised, and holders has those with the newest record.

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

// onPrepareFailed continues without a quorum. A round in doubt may first wait for the holders of its attempts,
// whose promises can prove that no other proposer has seen them. It keeps that evidence, because its ballot
// replaces the earlier promises, except on the replicas that have refused it.
func (r *Round) onPrepareFailed(t *Tally) Action {
	if r.needsHoldersResponse(t) {
		return Await
	}
	r.doubt.recordPromises(t, t.refused)
	return r.onQuorumMissed(t)
}

// isNewestSettled reports whether the newest record of a prepare quorum may be returned as it is. An absent key
// needs a read quorum: with N=R=W=2, one promise is a prepare quorum, and that replica may have missed an epoch.
func (r *Round) isNewestSettled(t *Tally) bool {
	isAbsent := t.newest.Ballot == 0 && r.view.Route.Read.IsMet(t.ok)
	return isAbsent || t.isChosen()
}

func (r *Round) onAppliedToPromised() Action {
	switch {
	case r.IsInDoubt():
		// An attempt that was not chosen can still be, until a value with a higher ballot is.
		return r.accept()
	case !r.effect.IsChanged && !r.base.needsWriteBack:
		// Safety: the promises are also the responses of a read; see onVersions.
		return r.succeed()
	case r.lacksSpace():
		return r.refuse(NoSpace)
	case r.lacksMinReplicas():
		return r.refuse(TooFewReplicas)
	}
	return r.accept()
}
