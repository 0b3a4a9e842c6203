package round

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

// An attempt may have been chosen without its proposer's knowledge, or another coordinator may have completed it. A
// plain retry could then apply an increment twice. A round with an attempt is therefore in doubt, and runs phase 1
// before it proposes again.
//
// After a prepare quorum, onPromises calls resolveAttempts with the Tally of the responses. An attempt has either
//
//   - survived (findSurvivor): the newest value is that attempt, so the round completes it. The driver restores
//     that attempt's results; or
//   - vanished (isOutranked, isUnseen): no client has seen it, so the round applies the operations again.
//
// A flushed attempt does not count as a survivor, but a cache may count it as evicted (eviction.go). Without a
// proof, the round waits for more responses. It then retries if members have refused because they are in another
// epoch (Tally.fenced; Tally.ahead if it is later). Otherwise it fails with Superseded, and the outcome of its
// writes is unknown.

// MaxAttempts is the most attempts that a round can have: one for the first try, one for each of MaxTries retries,
// and one for the extra try that uses the space that full replicas keep for deletes (full_replicas.go).
const MaxAttempts = MaxTries + 2

// doubt holds a round's attempts. The zero value means that there are none.
type doubt struct {
	attempts [MaxAttempts]attempt // Oldest first, so their ballots rise
	count    uint8
	selected uint8  // See Round.Attempt
	next     Action // Follows a Save
	// isReapplied means that the round has applied its operations again since the first attempt.
	isReapplied bool

	// These are the epochs of the view of the first attempt. A flush hides either all attempts or none, because
	// the round forgets flushed attempts before it proposes again.
	epoch, placementEpoch kv.Epoch
	// mayBeSeen means that another proposer may have found an attempt with a prepare.
	mayBeSeen bool
}

type attempt struct {
	ballot kv.Ballot
	// holders are the members that may have accepted it. The mask is valid within the first attempt's placement.
	holders quorum.Mask
}

// firstBallot returns the ballot of the first attempt, or 0.
func (d *doubt) firstBallot() kv.Ballot { return d.attempts[0].ballot }

// IsInDoubt reports whether the round has an attempt.
func (r *Round) IsInDoubt() bool { return r.doubt.count > 0 }

// Attempt returns the index of the attempt for a Save or a Restore. It is below MaxAttempts.
func (r *Round) Attempt() int { return int(r.doubt.selected) }

// Restores reports whether a Restore replaces an operation's result. See eviction.go for the exception.
func (r *Round) Restores(op OpState) bool { return r.purpose != forEviction || op.isIndependent }

// recordAttempt records the current proposal, which the holders may have accepted.
func (r *Round) recordAttempt(holders quorum.Mask) {
	d := &r.doubt
	if d.count == 0 {
		d.epoch = r.view.Route.Epoch
		d.placementEpoch = r.view.placementEpoch()
	}
	d.attempts[d.count] = attempt{ballot: r.ballot, holders: holders}
	d.selected = d.count
	d.count++
}

// save keeps the results of the attempt that was just recorded, and then continues with the next action.
func (r *Round) save(next Action) Action {
	r.doubt.next = next
	return Save
}

// OnSaved continues after Save.
func (r *Round) OnSaved() {
	r.expect(r.action == Save)
	r.action = r.doubt.next
}

// resolveAttempts continues a round in doubt after a prepare quorum.
// mayBePurged means that the local replica has agreed to a purge of the key since the round's local read began.
func (r *Round) resolveAttempts(t *Tally, mayBePurged bool) Action {
	isFlushed := r.view.IsFlushed(r.doubt.epoch)
	survivor, hasSurvived := r.findSurvivor(t)
	switch {
	case hasSurvived && !isFlushed:
		// This excludes a flushed attempt. It may not have been chosen, and its operations may have begun after the
		// flush, in which case the flush must not hide them.
		r.doubt.recordPromises(t, t.ahead)
		return r.restore(survivor, t)
	case r.isOutranked(t, mayBePurged) || r.isUnseen(t):
		r.doubt.recordPromises(t, t.ahead)
		r.doubt.isReapplied = true
		if isFlushed { // The promises have fenced the attempts' epochs, and later epochs hide them
			r.doubt = doubt{}
		}
		return r.apply(forPrepare)
	case isFlushed && r.canEvict(t):
		return r.apply(forEviction)
	case r.mayGetResponse(t, t.sent):
		return Await
	case t.fenced != 0: // Such a member may supply a proof once it is in the round's epoch
		r.doubt.recordPromises(t, t.refused)
		return r.retry(t)
	}
	return r.fail(Superseded)
}

// findSurvivor returns the attempt that the newest value is.
//
// Safety: a ballot identifies one value.
func (r *Round) findSurvivor(t *Tally) (index int, ok bool) {
	for i, a := range r.doubt.attempts[:r.doubt.count] {
		if a.ballot == t.newest.Ballot {
			return i, true
		}
	}
	return 0, false
}

// isOutranked reports whether the attempts have vanished because the newest value is older than all of them.
//
// A lower ballot alone does not show that, because values are ordered by epoch first. A replica that has missed a
// chosen attempt can accept a blind write with a lower ballot in a later epoch. That write then hides the attempt.
//
// Safety: if an attempt or a value derived from it was chosen, every prepare quorum finds that value, a newer one,
// or the minimum ballot that its purge has left. That also holds in later epochs, because minimum ballots migrate.
//
// Purges of other keys raise the minimum ballot too. But a purge of this key needs the agreement of every replica,
// unless a flush has started a new epoch. So the local replica can rule it out.
//
// A migration copies no flushed value, and raises the minimum ballots of the new replicas instead. Unlike a purge, it
// does so also on a replica that still has an older value.
func (r *Round) isOutranked(t *Tally, mayBePurged bool) bool {
	first := r.doubt.firstBallot()
	isOlder := t.newest.Ballot < first && t.newest.Epoch <= r.doubt.epoch
	rulesOutPurge := r.local.isKnown && r.local.readEpoch == r.view.Route.Epoch && !mayBePurged
	hasMigrated := r.doubt.placementEpoch != r.view.placementEpoch()
	mayBeLeftBehind := hasMigrated && r.view.IsFlushed(r.doubt.epoch) && t.maxMinBallot >= first
	return isOlder && !mayBeLeftBehind && (t.purgedUpTo < first || rulesOutPurge)
}

// isUnseen reports whether the attempts have vanished because no other node can have learned of them.
// t.keepsAttemptPrivate holds the members that have an attempt, and whose last promise went to this proposer.
//
// Safety: a node learns of a value in one of two ways. A read or a repair uses it only if a write quorum holds it,
// and the holders are too few. A prepare leaves a promise, and the holders have promised only this round's ballots.
// recordPromises ensures that none of those ballots has replaced another proposer's promise unnoticed.
func (r *Round) isUnseen(t *Tally) bool {
	return r.mayProveUnseen(t) && r.doubt.holders(t)&^t.keepsAttemptPrivate == 0
}

// holders returns the members that may hold an attempt, given the promises in t. Those in t.lacksAttempts have
// accepted none, and their promise now prevents it.
func (d *doubt) holders(t *Tally) (members quorum.Mask) {
	for _, a := range d.attempts[:d.count] {
		members |= a.holders
	}
	return members &^ t.lacksAttempts
}

// mayProveUnseen reports whether the right promises from the holders would prove isUnseen. Another placement
// has other members and other quorums.
func (r *Round) mayProveUnseen(t *Tally) bool {
	isSamePlacement := r.doubt.placementEpoch == r.view.placementEpoch()
	return isSamePlacement && !r.doubt.mayBeSeen && !r.mayBeChosen(t)
}

// mayBeChosen reports whether a write quorum may hold one of the attempts.
func (r *Round) mayBeChosen(t *Tally) bool {
	for _, a := range r.doubt.attempts[:r.doubt.count] {
		if r.view.Route.Write.IsMet(a.holders &^ t.lacksAttempts) {
			return true
		}
	}
	return false
}

// needsHoldersResponse reports whether a failed prepare must wait, because a missing response would end the hope
// for isUnseen. That happens during a flush, when the other replicas reject the epoch before the holder has fsynced.
func (r *Round) needsHoldersResponse(t *Tally) bool {
	return r.mayProveUnseen(t) && r.mayGetResponse(t, r.doubt.holders(t))
}

// recordPromises keeps what a finished prepare has shown about the holders. The round's own ballot replaces the
// promises of other proposers, so the next prepare could not show it again.
//
// untouched are the members that this ballot cannot reach. They have refused the prepare, and either no accept
// follows it, or they are in a later epoch.
func (d *doubt) recordPromises(t *Tally, untouched quorum.Mask) {
	for i := range d.count {
		d.attempts[i].holders &^= t.lacksAttempts
	}
	unverified := d.holders(t) &^ untouched &^ t.keepsAttemptPrivate
	d.mayBeSeen = d.mayBeSeen || unverified != 0
}

// restore continues with an attempt that has survived. Even a chosen attempt needs a write-back if its
// namespace requires more replicas (MinReplicas) than hold it.
func (r *Round) restore(survivor int, t *Tally) Action {
	r.doubt.selected = uint8(survivor)
	lacksReplicas := !hasReplicas(r.view.Route, t.holders, r.view.MinReplicas)
	r.base.needsWriteBack = r.base.needsWriteBack || lacksReplicas
	return Restore
}

// OnRestored continues after Restore.
func (r *Round) OnRestored() {
	r.expect(r.action == Restore)
	if r.purpose == forEviction || !r.base.needsWriteBack {
		r.action = r.succeed()
		return
	}
	// The item is now its own base, and the driver has its value. hasWrite keeps MinReplicas in force.
	r.effect = Effect{hasWrite: r.effect.hasWrite}
	r.action = r.accept()
}
