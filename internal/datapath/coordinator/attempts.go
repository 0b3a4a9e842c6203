package coordinator

import (
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

// This file executes round.Save and round.Restore. A later try overwrites the tasks' results, so the driver keeps a
// copy for each attempt. Both functions return true, so that runDriver continues with the round's next action.

// savedResults holds the result of each task in each attempt. An abandoned task is never reused, so its entries
// cannot match another task.
type savedResults map[taskInAttempt]kv.Result

type taskInAttempt struct {
	task    *task
	attempt int
}

func (d *driver) saveAttempt() bool {
	if d.saved == nil {
		d.saved = savedResults{}
	}
	for t := d.serving; t != nil; t = t.next {
		d.saved[taskInAttempt{t, d.state.Attempt()}] = *t.result
	}
	d.state.OnSaved()
	return true
}

// restoreAttempt makes the round's base the proposal, and gives each task its result from the attempt that the round
// has selected. Restores excludes a task only if a flush has hidden an attempt on a cache key (round/eviction.go).
func (d *driver) restoreAttempt() bool {
	if d.serving == nil { // All tasks have timed out
		return d.abort(nil)
	}
	found := d.loadBase()
	loadVisibleItem(&d.proposal.item, &d.state.View().Visibility, &found.Record)
	d.proposal.patchBase = replica.Version{}
	d.proposal.fetched = found.Fetched
	d.proposal.accessed = found.LastAccess
	for t := d.serving; t != nil; t = t.next {
		result, ok := d.saved[taskInAttempt{t, d.state.Attempt()}]
		if invariants.Enabled && !ok {
			invariants.Fail("a task has joined the round of key %q after an attempt", d.key)
		}
		if d.state.Restores(t.opState) {
			*t.result = result
		}
	}
	d.state.OnRestored()
	return true
}
