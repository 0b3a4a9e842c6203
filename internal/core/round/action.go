package round

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

// Action is what the driver of a round must do next. Each comment ends with the event that reports the result.
type Action uint8

// The actions. Confirm, Prepare, Offer and Accept start a phase: the driver takes a new Tally from Round.StartTally,
// sends Round.Request, and records the responses until the Tally is decided.
const (
	// LoadView gets the node's current topology. OnView.
	LoadView Action = iota
	// ReadLocal reads the key from this node's replica; see MayOmitValue and NeedsDurableRead. OnLocalRecord.
	ReadLocal
	// Apply applies the operations to the record that Round.Base selects, and keeps their results (effect.go).
	// OnEffect.
	Apply
	// AcquireTurn waits for the other replicas' permits, so that coordinators do not outbid each other (package
	// handover). OnTurn, or OnView after a wait.
	AcquireTurn
	// PromiseLocally makes this node's replica promise Request.Ballot, if it has no record. OnLocalPromise.
	PromiseLocally
	// Confirm reads the replicas' records. OnTally.
	Confirm
	// Prepare is Paxos phase 1. OnTally.
	Prepare
	// Offer is an Accept on the condition that the replica has no value. OnTally.
	Offer
	// Accept is Paxos phase 2, for the item of the last Apply or Restore. OnTally.
	Accept
	// CompleteAccept passes the current Tally to Round.ResumeTally. One replica has accepted, so it sends the Accept to
	// those that the first request left out. An Offer leaves out the local replica, whose accept could outrank a chosen
	// value that it has missed. If the bucket is migrating away from this node, an Accept leaves out the replicas that
	// lose the bucket. No prepare after the migration would find an attempt that only they held. OnTally.
	CompleteAccept
	// Await passes the current Tally to Round.ResumeTally, and waits for another response. OnTally.
	Await
	// AcceptAlone is an Accept by this node's replica, on the condition that it holds Request.Base. OnLocalAccept.
	AcceptAlone
	// Save copies the result of each operation, under the index Round.Attempt. OnSaved.
	Save
	// Restore returns to the item that Round.Base selects. Each operation for which Round.Restores holds gets the
	// result that was saved under the index Round.Attempt. OnRestored.
	Restore
	// Retry is LoadView after a failure. OnView.
	Retry
	// BackOff is Retry after a pause. OnView.
	BackOff
	// Finish reports Round.OutcomeOf to each client, and keeps Round.Memory, which bounds the ballots used so far.
	Finish
)

// waitsForTally reports whether OnTally is the action's event.
func (a Action) waitsForTally() bool {
	switch a {
	case Confirm, Prepare, Offer, Accept, CompleteAccept, Await:
		return true
	}
	return false
}

// Request describes the messages of an action. They carry the epoch of the round's view.
type Request struct {
	To     quorum.Mask
	Ballot kv.Ballot
	// NextBallot is the promise that an accept piggybacks, or 0.
	NextBallot kv.Ballot
	// Base is the ballot of the value that the replica must still hold, for AcceptAlone.
	Base kv.Ballot
	// ValueOf, unless it is zero, is a version whose value need not be sent. A promise omits that value. For an accept,
	// the replica reuses its stored value or fails with ValueMissing. The driver may then resend with the value.
	ValueOf Version
	// WantsValue makes a Confirm return the values too.
	WantsValue bool
	// MayStayInMemory lets a replica without a record keep its promise in memory; see register.VolatilePromises.
	MayStayInMemory bool
	// UsesReserve lets a full replica use the space that it keeps for deletes.
	UsesReserve bool
}

// Outcome is how a round has ended.
type Outcome uint8

// The outcomes.
const (
	// Succeeded means that the results of the last Apply or Restore are valid.
	Succeeded Outcome = iota
	// NotApplied means that no operation has an effect.
	NotApplied
	// Split is NotApplied for an item that several operations have produced and that the replicas cannot store.
	// Each operation may succeed in its own round.
	Split
	// InDoubt means that the operations that have changed the item may take effect; see Round.OutcomeOf.
	InDoubt
)

// Cause is the reason for a round's last failure.
type Cause uint8

// The causes.
const (
	NoCause        Cause = iota
	LocalFailure         // The response of this node's replica gives the reason
	NoQuorum             // The responses of the last phase give the reason
	NoSpace              // A quorum would need a full replica
	TooFewReplicas       // The namespace requires more replicas than are able to accept
	OutOfBallots         // The ballot counter is used up
	Superseded           // Another coordinator or a flush has hidden what became of an attempt
)
