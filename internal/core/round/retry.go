package round

// This file decides what a Round does after a failure: try again at once (Retry), try again after a pause
// (BackOff), or end.
//
// A request to an avoided member is optional, and may be dropped if its connection is busy. Once
// needsAvoidedMembers is set, no further request of the round is optional.

// MaxTries limits the retries of a round, and so the size of its array of attempts (MaxAttempts). The driver's
// deadline usually ends a round earlier.
const MaxTries = 16

// Tries returns the number of failures so far.
func (r *Round) Tries() int { return r.tries }

// onQuorumMissed continues after a prepare or an accept that has missed its quorum.
func (r *Round) onQuorumMissed(t *Tally) Action {
	hasOtherCause := t.fenced != 0 || t.maxPromised > r.ballot
	if t.full != 0 && !hasOtherCause {
		return r.onReplicasFull(t)
	}
	return r.retry(t)
}

// retry starts another try after a phase has missed its quorum, or ends the round if that cannot help.
func (r *Round) retry(t *Tally) Action {
	r.cause = NoQuorum
	r.tries++
	if t.needsAvoidedMember() {
		r.needsAvoidedMembers = true
	}
	if r.isRetryFutile(t) || r.tries > MaxTries {
		return r.giveUp(t)
	}
	// A rival that rejects an accept is in the middle of its own round, so the first retry waits for it too.
	interruptsRival := t.IsOutbid(r.ballot) && t.phase == accepting
	if r.tries == 1 && !interruptsRival {
		return Retry
	}
	return BackOff
}

// isRetryFutile reports whether the replicas were unreachable or full, and the round has nothing to complete.
// Another node may then do better. A replica does not count as unreachable if its optional request was dropped, or
// if it only needs the whole value, which the next try sends.
func (r *Round) isRetryFutile(t *Tally) bool {
	hasConflict := t.fenced != 0 || t.maxPromised >= r.ballot
	isPartlyAccepted := t.phase == accepting && t.sent&^t.refused != 0
	mayDoBetter := t.needsAvoidedMember() || t.lacksValue != 0
	return !hasConflict && !isPartlyAccepted && !mayDoBetter && !r.IsInDoubt()
}

// giveUp ends the round. If a replica has failed to store the item, any one of the round's operations may be the
// cause. Unlike fail, refuse can then end the round as Split, so that each operation gets its own round.
func (r *Round) giveUp(t *Tally) Action {
	isItemRefused := t.phase == accepting && t.failed != 0 && t.fenced == 0
	if isItemRefused {
		return r.refuse(NoQuorum)
	}
	return r.fail(NoQuorum)
}

// retryLocally starts another try after the local replica has shown that the round's epoch or record is outdated.
func (r *Round) retryLocally() Action {
	r.cause = LocalFailure
	r.tries++
	if r.tries > MaxTries {
		return r.fail(LocalFailure)
	}
	return Retry
}
