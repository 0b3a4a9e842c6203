package coordinator

import (
	"time"

	"unkai"
)

// Unlike other operations, a program can keep a round's leader busy for a long time.

// maxApplyTime is how long a round runs programs before it leaves its other tasks to the next round.
// The tasks that have already run get no result until the round ends.
const maxApplyTime = 20 * time.Millisecond

// hasLongProgram reports whether a round needs its own goroutine, because it may run for long and its worker has
// other keys to serve.
func (c *Coordinator) hasLongProgram(w *worker, d *driver) bool {
	if len(w.tasks) <= 1 || c.cfg.Programs == nil {
		return false
	}
	for t := d.serving; t != nil; t = t.next {
		if t.op.Kind == unkai.Program && c.cfg.Programs.MayRunLong(t.op) {
			return true
		}
	}
	return false
}

// limitApplyTime requeues the tasks after t if the round has run for too long. It follows each program, and each
// operation on a group, whose cost grows with the group. The tasks of a proposal that is in doubt must stay together.
func (c *Coordinator) limitApplyTime(d *driver, t *task) {
	if t.next == nil || d.state.IsInDoubt() || Uptime()-d.appliedAt < maxApplyTime {
		return
	}
	rest := t.next
	t.next = nil
	c.requeueTasks(d, rest)
}
