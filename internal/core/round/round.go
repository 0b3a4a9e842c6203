package round

import (
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
)

// Round is the state of one coordinator's round on one key. The zero value is a new round, whose action is LoadView.
//
// The driver calls Action and executes that step. It reports the result to the method that the Action's comment
// names, and repeats this until the action is Finish.
type Round struct {
	action Action
	// purpose tells the actions apart that occur at several places.
	purpose purpose
	// outcome is valid when action is Finish.
	outcome Outcome
	cause   Cause
	// tries counts the failures so far.
	tries int

	// view and beliefs are those of the last OnView. The view's epoch never decreases.
	view    View
	beliefs Beliefs
	// seat does not change while the round is in doubt.
	seat   kv.Seat
	memory Memory
	ops    Operations
	local  localRecord

	// ballot is that of the current prepare or accept. During the first Apply, it is the ballot of a shortcut.
	ballot kv.Ballot
	// maxSeen is the highest promise that the round knows of. Each prepare exceeds it.
	maxSeen kv.Ballot
	// promised is the last ballot that a prepare quorum has promised, or 0.
	promised kv.Ballot

	base    base
	effect  Effect // Of the last Apply
	request Request
	doubt   doubt
	// usesReserve means that full replicas have already rejected a request.
	// Further requests may qualify for the space that those replicas keep for deletes (full_replicas.go).
	usesReserve bool
	// needsAvoidedMembers means that the other members have missed a quorum, so no further request is optional.
	needsAvoidedMembers bool
}

// purpose is the reason for an Apply, an AcquireTurn or a Confirm.
type purpose uint8

const (
	forShortcut purpose = iota // The base is the local record, and phase 1 may be skipped
	forPrepare                 // The base is the newest record of a prepare quorum
	forFullRead                // See readFullReplicas
	forEviction                // See eviction.go
)

// localRecord is the result of ReadLocal.
type localRecord struct {
	Record
	// isKnown is false if the read has failed, for example on a corrupt record. All other fields are then zero.
	isKnown bool
	// isOwned means that the round may skip phase 1, because this node's last accept also obtained a promise for
	// its next ballot; see ownsKey.
	isOwned bool
	// readEpoch is the epoch of the view in which the round read the record.
	readEpoch kv.Epoch
}

// base is the record to which the operations are applied.
type base struct {
	Record
	member int // The member whose response has the record, or LocalBase
	// needsWriteBack means that even an unchanged record must be accepted again before the round may succeed.
	needsWriteBack bool
}

// LocalBase is the Base of a round that uses the record of ReadLocal.
const LocalBase = -1

// Action returns what the driver must do next.
func (r *Round) Action() Action { return r.action }

// View returns the view of the last OnView.
func (r *Round) View() *View { return &r.view }

// Request returns the messages of the current action.
func (r *Round) Request() *Request { return &r.request }

// Base returns the member whose response an Apply or a Restore uses, or LocalBase. If that response omits its
// value, it has the value of the local record.
func (r *Round) Base() int { return r.base.member }

// Unique returns the CAS unique for operation i of an Apply. The uniques rise, and end at the round's ballot.
func (r *Round) Unique(i int) uint64 {
	later := uint64(r.ops.Count - 1 - i)
	return uint64(kv.MakeBallot(r.ballot.Counter()-later, r.seat))
}

// Ballot returns the ballot of the last prepare or accept.
func (r *Round) Ballot() kv.Ballot { return r.ballot }

// Promised returns the last ballot that a prepare quorum has promised, or 0. No member of that quorum has purged
// a record at or above it.
func (r *Round) Promised() kv.Ballot { return r.promised }

// Outcome returns how the round has ended, once its action is Finish.
func (r *Round) Outcome() Outcome { return r.outcome }

// OutcomeOf returns the Outcome for one operation. An operation that has modified nothing is never in doubt.
func (r *Round) OutcomeOf(op OpState) Outcome {
	if r.outcome == InDoubt && !op.isModified {
		return NotApplied
	}
	return r.outcome
}

// Cause returns the reason for the round's last failure.
func (r *Round) Cause() Cause { return r.cause }

// Memory returns what the key's next round must know, once the action is Finish.
func (r *Round) Memory() Memory { return r.memory }

// MayTakeEffect reports whether a change may take effect, given that the driver has started the current action.
// If so, an operation that its client abandons is in doubt if it [OpState.IsModified].
func (r *Round) MayTakeEffect() bool { return r.IsInDoubt() || r.isProposing() }

// isProposing reports whether the action sends accept requests or awaits further responses. Offer requires
// that the replica has no value. AcceptAlone requires that the sole replica still holds the base.
// CompleteAccept sends the current accept to more replicas. An Await can also follow a prepare, but only in doubt, so
// MayTakeEffect holds in either case.
func (r *Round) isProposing() bool {
	switch r.action {
	case Offer, Accept, CompleteAccept, AcceptAlone:
		return true
	case Await: // A round that awaits promises is in doubt
		return true
	}
	return false
}

// StartTally returns the Tally for a phase that the current action starts.
//
// The Tally may be decided without the response of an avoided member. If that member is also optional, the driver
// may drop its request when the connection is busy.
func (r *Round) StartTally() Tally {
	t := Tally{route: r.view.Route, sent: r.request.To}
	switch r.action {
	case Confirm:
		t.phase = confirming
	case Prepare:
		t.phase = preparing
		t.firstAttempt = r.doubt.firstBallot() // Lets the Tally find the members that lack all attempts
	default:
		t.phase = accepting
		t.minReplicas = r.requiredReplicas()
	}
	if r.view.MinReplicas == 0 { // Otherwise a write may need the slow replicas
		t.avoided = r.beliefs.Avoided
	}
	if !r.needsAvoidedMembers {
		t.optional = t.avoided
	}
	return t
}

// ResumeTally makes the Tally of the current phase wait for the responses that a CompleteAccept or an Await needs.
// examined is the copy of it that OnTally got. Any response that examined lacks ends an Await, so t may be
// decided again at once.
func (r *Round) ResumeTally(t, examined *Tally) {
	t.isAwaiting = r.action == Await
	t.examined = examined.responded()
	if r.action == CompleteAccept {
		t.sent |= r.request.To
	}
}

// OnTally continues after the Tally of a phase is decided. t may include later responses too.
//
// mayBePurged reports whether this node's replica has agreed to a purge of the key since ReadLocal began. The
// driver must check that after it has recorded the responses.
func (r *Round) OnTally(t *Tally, mayBePurged bool) {
	r.expect(r.action.waitsForTally())
	r.observe(t.maxPromised)
	switch t.phase {
	case confirming:
		r.action = r.onVersions(t)
	case preparing:
		r.action = r.onPromises(t, mayBePurged)
	case accepting:
		r.action = r.onAccepts(t)
	}
}

// Abort ends the round instead of its current action, for example at a deadline. The driver must not have started
// that action, and it must not be CompleteAccept or Await.
func (r *Round) Abort() {
	r.expect(r.action != CompleteAccept && r.action != Await && r.action != Finish)
	r.action = r.fail(r.cause)
}

func (r *Round) succeed() Action {
	r.outcome = Succeeded
	return Finish
}

func (r *Round) fail(cause Cause) Action {
	r.cause = cause
	r.outcome = NotApplied
	if r.IsInDoubt() {
		r.outcome = InDoubt
	}
	return Finish
}

// refuse is fail for an item that the replicas cannot store. Any of the operations may be responsible for that.
// The outcome Split therefore reports that each may succeed in its own round.
func (r *Round) refuse(cause Cause) Action {
	r.fail(cause)
	if r.outcome == NotApplied && r.effect.isChanged && r.ops.Count > 1 {
		r.outcome = Split
	}
	return Finish
}

// observe makes later prepares exceed ballot b.
func (r *Round) observe(b kv.Ballot) { r.maxSeen = max(r.maxSeen, b) }

// highestCounter returns the counter that a new ballot must exceed. The two beliefs estimate other coordinators'
// ballots, and make a rejection less likely.
func (r *Round) highestCounter() uint64 {
	return max(r.maxSeen.Counter(), r.memory.used, r.beliefs.PeerCounter, r.beliefs.ClockCounter)
}

// expect checks that an event belongs to the current action.
func (r *Round) expect(isExpected bool) {
	if invariants.Enabled && !isExpected {
		invariants.Fail("an event does not belong to the round's action %d", r.action)
	}
}
