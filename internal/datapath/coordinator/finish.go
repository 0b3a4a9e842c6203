package coordinator

import (
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file ends a round. A round that has succeeded leaves its tasks the results of their operations.
// Otherwise the tasks are queued again, or get an error that describes the cause. See round.Outcome and
// round.Cause.
//
// After round.Split, nothing was applied, and each task runs
// again in its own round.

// failure holds the details of a round's last failure. They select the error message and the backoff.
type failure struct {
	abortErr   error // See driver.abort
	replicaErr error // See quorumCall.err
	isFenced   bool  // Too many replicas were in other epochs
	isOutbid   bool  // A replica has promised a higher ballot
}

// finishRound gives the tasks the results that the round's outcome calls for.
// It reports whether w leads the key's next round.
//
// Split means that a replica could not store the item that several tasks produced together. Superseded means that
// another coordinator or a flush has hidden whether an earlier attempt to write took effect.
func (c *Coordinator) finishRound(w *worker, d *driver) bool {
	outcome := d.state.Outcome()
	if d.expired > 0 && outcome == round.Succeeded {
		c.counters.expired.Add(int64(d.expired))
	}
	switch {
	case d.serving == nil:
	case outcome == round.Succeeded:
		d.completeResults()
	case outcome == round.Split:
		d.taskLimit = 1
		c.requeueTasks(d, d.serving)
	case d.state.Cause() == round.Superseded && !d.hasTaskInDoubt():
		c.requeueTasks(d, d.serving) // The writes in doubt have timed out, and the other tasks can run again
	default:
		d.failTasks(d.describeFailure())
	}
	return c.endRound(w, d)
}

// completeResults adds the holds that the replicas have reported. It also gives the tasks of EnsureReplicated the last
// ballot that a prepare quorum has promised.
func (d *driver) completeResults() {
	for t := d.serving; t != nil; t = t.next {
		t.result.Hold = d.hold
		if t.promised != nil {
			*t.promised = d.state.Promised()
		}
	}
}

func (d *driver) hasTaskInDoubt() bool {
	for t := d.serving; t != nil; t = t.next {
		if d.state.OutcomeOf(t.opState) == round.InDoubt {
			return true
		}
	}
	return false
}

// failTasks gives every task an error.
func (d *driver) failTasks(err error) {
	for t := d.serving; t != nil; t = t.next {
		*t.result = kv.Result{Status: kv.Failed, Err: err}
		if d.state.OutcomeOf(t.opState) == round.InDoubt {
			t.result.Status = kv.InDoubt
		}
	}
}

func (d *driver) describeFailure() error {
	if d.failure.abortErr != nil {
		return d.failure.abortErr
	}
	switch d.state.Cause() {
	case round.LocalFailure:
		return describeCallFailure(&d.call)
	case round.NoSpace:
		return errFull
	case round.TooFewReplicas:
		return d.describeMissingReplicas(ErrTooFewReplicas)
	case round.OutOfBallots:
		return errOutOfBallots
	case round.Superseded:
		return errOutcomeUnknown
	}
	switch {
	case d.failure.replicaErr != nil:
		return d.describeMissingReplicas(d.failure.replicaErr)
	case d.failure.isFenced:
		return WrapTooFewReplicas(errFenced)
	}
	return errContended
}

func (d *driver) describeMissingReplicas(cause error) error {
	view := d.state.View()
	replicas := view.Route.Write.Current
	required := max(replicas.Required, view.MinReplicas)
	err := fmt.Errorf("%d of %d replicas are needed: %w", required, replicas.Members.Count(), cause)
	if errors.Is(cause, store.ErrFull) {
		return err
	}
	return WrapTooFewReplicas(err)
}

// describeCallFailure returns the error of a call that has not succeeded.
func describeCallFailure(call *replica.Call) error {
	switch call.Status {
	case replica.Fenced:
		return errFenced
	case replica.Rejected:
		return errContended
	}
	return call.Err
}
