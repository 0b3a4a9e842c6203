package coordinator

import "unkai"

// An attempt is a proposal that changes the key and has missed its quorum, but may still take effect; see
// round/doubt.go. A later try overwrites the tasks' results, so the driver saves them for each attempt.
//
// A driver runs the CASPaxos rounds of one key, and a task is one operation that a round serves (driver.go). An
// attempt has survived if a later try finds that it is the newest value in a quorum. The tasks must then not
// be applied a second time.

// savedResults holds the results that a round's tasks return if one of its attempts has survived.
type savedResults []savedResult

type savedResult struct {
	task   *task
	result unkai.Result
}

// saveAttempt keeps d.attempts in step with round.Round.Attempts.
func (d *driver) saveAttempt() {
	count := d.state.Attempts()
	if count <= len(d.attempts) {
		d.attempts = d.attempts[:count]
		return
	}
	var results savedResults
	for t := d.serving; t != nil; t = t.next {
		results = append(results, savedResult{t, *t.result})
	}
	d.attempts = append(d.attempts, results)
}

// restoreAttempt gives the remaining tasks the results of the attempt that has survived. The tasks stay modified,
// because a later attempt may take effect instead if the round fails.
// It returns true, so that runDriver continues with the round's next action.
func (d *driver) restoreAttempt() bool {
	if d.serving == nil { // All tasks have timed out
		return d.abort(nil)
	}
	found := d.loadBase()
	loadVisibleItem(&d.proposal.item, &d.state.View().Visibility, &found.Record)
	d.proposal.fetched = found.Fetched
	d.proposal.accessed = found.LastAccess
	t := d.serving
	for _, saved := range d.attempts[d.state.Survivor()] { // The remaining tasks are in the same order
		if saved.task == t {
			*t.result = saved.result
			t = t.next
		}
	}
	d.state.OnRestored()
	return true
}
