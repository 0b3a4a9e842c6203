package frontend

import (
	"bytes"
	"time"

	"unkai/internal/core/kv"
)

// Writes that run together become visible in order (package hold). A lock of an application needs two more things. The
// reads that it protects must follow its acquisition, and its release must not start before the other requests have a
// result. A connection therefore divides a pipeline into stages, and runs one stage at a time. The steps of a stage
// run concurrently, and can share an fsync.
//
// A step is an operation or a Redis procedure. For example, "add lock, get a, set b, delete lock" has three stages.
// The get waits for the add, the set joins the get, and the delete waits for both.

// AlreadyExpired is an expiration time in the past on every clock. 0 would mean never.
const AlreadyExpired = 1

// StepClass is a set of the classes of steps, with one bit for each. Consecutive steps of one class share a stage. An
// operation is conditional if its effect depends on the stored item, as with add, cas and incr.
type StepClass uint32

// The classes of steps. ClassOf returns those of operations.
const (
	FirstProcedure StepClass = 1 << iota // A Redis procedure with the same commands as the first one of its stage
	OtherProcedure                       // Any other Redis procedure
	classRead                            // Also a change of the TTL
	classSet
	classDelete
	classFirstConditional // This bit and each higher one is a conditional operation

	procedureClasses   = FirstProcedure | OtherProcedure
	conditionalClasses = ^(classFirstConditional - 1)
)

// ClassOf returns the class of an operation.
func ClassOf(op *kv.Op) StepClass {
	isGet := op.Kind == kv.Get
	switch {
	case op.Evict: // The delete that takes the place of a rejected set in a cache (command.RemoveOldValue)
		return classSet
	case op.Compare && !isGet: // Each kind has one conditional class without a CAS unique, and a higher one with it
		return classFirstConditional << (kv.Kinds + op.Kind)
	case op.Vivify || op.Recache != 0: // It may create the item, or win the right to recache it
		return classFirstConditional << op.Kind
	case !isGet && op.Kind != kv.Touch && op.Kind != kv.Set && op.Kind != kv.Delete:
		return classFirstConditional << op.Kind
	case op.Kind == kv.Delete || op.Expiry == AlreadyExpired:
		return classDelete
	case op.Kind == kv.Set:
		return classSet
	}
	return classRead
}

// waitsFor returns the classes of the earlier steps that a step must wait for. Procedures run apart from operations,
// so a hold cannot order the two.
// A delete, a conditional operation or a procedure may release a lock, so it waits for all classes but its own.
func (class StepClass) waitsFor() StepClass {
	switch class {
	case classSet:
		return procedureClasses
	case classRead:
		return procedureClasses | conditionalClasses
	}
	return ^class
}

// Stage describes the steps that run together. The zero value is empty.
type Stage struct {
	classes        StepClass
	lastKey        []byte
	hasSeveralKeys bool
}

// Join adds a step to the stage, or returns false if the step must wait for it. Any steps on one key can share a
// stage, because they take effect in order.
func (s *Stage) Join(key []byte, class StepClass) bool {
	hasSeveralKeys := s.HasOtherKey(key)
	if hasSeveralKeys && s.classes&class.waitsFor() != 0 {
		return false
	}
	*s = Stage{s.classes | class, key, hasSeveralKeys}
	return true
}

// HasOtherKey reports whether a step of the stage uses a key other than this one.
func (s *Stage) HasOtherKey(key []byte) bool {
	return s.hasSeveralKeys || (s.classes != 0 && !s.EndsWith(key))
}

// EndsWith reports whether the last step of the stage uses a key.
func (s *Stage) EndsWith(key []byte) bool { return bytes.Equal(key, s.lastKey) }

// maxStageDelay is how long the replies of finished stages may wait for later stages to start. Fast stages therefore
// share one write to the socket.
const maxStageDelay = time.Millisecond

// RunStage runs a stage that another one follows, and then sends the replies if they have waited too long. delay is
// the time that the stages of this batch have taken since replies were last sent.
func (c *Conn) RunStage(delay *time.Duration, run func()) {
	start := c.s.Uptime()
	run()
	*delay += c.s.Uptime() - start
	if *delay > maxStageDelay {
		*delay = 0
		c.Flush() // The next Execute reports a failure
	}
}
