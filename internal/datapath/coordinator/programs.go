package coordinator

import (
	"time"

	"unkai/internal/core/command"
)

// maxApplyTime is how long a round runs programs before it leaves its other tasks to the next round.
const maxApplyTime = 20 * time.Millisecond

// tryLeaveWorker moves a round with a long program to its own goroutine, unless the worker has no other
// key to serve. It reports whether it did; the caller must then not touch r.
func (c *Coordinator) tryLeaveWorker(w *worker, r *round) bool {
	if len(w.tasks) <= 1 || c.cfg.Programs == nil {
		return false
	}
	for t := r.serving; t != nil; t = t.next {
		if t.op.Kind == command.Run && c.cfg.Programs.MayRunLong(t.op) {
			w.roundsLed--
			c.adoptRound(r)
			return true
		}
	}
	return false
}

// limitApplyTime requeues the tasks after the program t if the round has run programs for too long. The
// tasks of a proposal that is in doubt must stay together.
func (c *Coordinator) limitApplyTime(r *round, t *task) {
	if t.next == nil || r.proposer.IsInDoubt() || Uptime()-r.appliedAt < maxApplyTime {
		return
	}
	rest := t.next
	t.next = nil
	c.requeueTasks(r, rest)
}
