package coordinator

import (
	"time"

	"unkai/internal/core/kv"
)

// Unlike other operations, a program can keep a round's leader busy for a long time.

// MaxApplyTime is how long the programs or procedures of a key run before the rest wait for the next round.
// Slow ones would otherwise delay the results of all those before them.
const MaxApplyTime = 20 * time.Millisecond

// maxQuickValue is the size up to which a command takes about as long as a plain operation.
const maxQuickValue = 64 << 10

// hasLongProgram reports whether a round needs its own goroutine, because it may run for long and its worker has
// other keys to serve.
// A program may run for long if its values exceed maxQuickValue. t.covered is the memory that the task has taken for
// them.
func (c *Coordinator) hasLongProgram(w *worker, d *driver) bool {
	if len(w.tasks) <= 1 || c.cfg.Programs == nil {
		return false
	}
	for t := d.serving; t != nil; t = t.next {
		if t.op.Kind == kv.Program && (t.covered > maxQuickValue || c.cfg.Programs.MayRunLong(t.op)) {
			return true
		}
	}
	return false
}

// limitApplyTime requeues the tasks after t if the round has run for too long. The driver calls it after each program,
// and after each operation on a group, whose cost grows with the group. The tasks of a proposal that is in doubt must
// stay together.
func (c *Coordinator) limitApplyTime(d *driver, t *task) {
	if t.next == nil || d.state.IsInDoubt() || Uptime()-d.appliedAt < MaxApplyTime {
		return
	}
	rest := t.next
	t.next = nil
	c.requeueTasks(d, rest)
}
