package memcache

import (
	"bytes"
	"time"

	"unkai"
	"unkai/internal/server/frontend"
)

// The handler runs the operations of a batch concurrently, and orders only those on one key. A lock needs more: its
// release must not overtake the writes that it protects. A connection therefore divides its batch into stages, and
// runs one stage at a time. docs/CONSISTENCY.md states the rule. A lock here is a key that a client creates with
// add, and releases with delete or cas. An extended connection has no stages.

// orderClass is a set of commands, with one bit for each class. Consecutive operations of one class share a
// stage, unless one may release a lock. A command is conditional if its effect depends on the stored item, as
// with add, cas and incr.
type orderClass uint32

const (
	classRead  orderClass = 1 << iota
	classTouch            // Both a read and a plain write
	classSet
	classDelete
	classFirstConditional // This bit and each higher one is a conditional command

	conditionalClasses = ^(classFirstConditional - 1)
	writeClasses       = ^classRead
)

// classifyOp returns the class of op, and the classes of the earlier operations that it must wait for.
func classifyOp(op *unkai.Op) (class, waitsFor orderClass) {
	isGet := op.Kind == unkai.Get
	switch {
	case op.Evict: // Stands for a rejected set
		return classSet, 0
	case op.Compare && !isGet: // With a CAS unique, each kind has a second class
		class = classFirstConditional << (unkai.Kinds + op.Kind)
	case op.Vivify || op.Recache != 0: // It may create the item, or win the right to recache it
		class = classFirstConditional << op.Kind
	case isGet && !op.Retouch:
		return classRead, conditionalClasses
	case !isGet && op.Kind != unkai.Touch && op.Kind != unkai.Set && op.Kind != unkai.Delete:
		class = classFirstConditional << op.Kind
	case op.Kind == unkai.Delete || op.Expiry == alreadyExpired:
		class = classDelete
	case op.Kind == unkai.Set:
		return classSet, 0
	default:
		return classTouch, conditionalClasses
	}
	return class, writeClasses &^ class
}

// stageSplitter divides the batches of one connection into stages.
type stageSplitter struct {
	locks frontend.RecentLocks // The keys of the last four adds, which may be locks
}

// findStageEnd returns how many of ops may run concurrently. The caller must run them all.
func (s *stageSplitter) findStageEnd(ops []unkai.Op) int {
	var running orderClass // The classes in the stage so far
	hasOneKey := true      // The handler then keeps the order itself
	for i := range ops {
		op := &ops[i]
		class, waitsFor := classifyOp(op)
		if running&class != 0 && s.mayReleaseLock(op, class) {
			waitsFor = writeClasses
		}
		hasOneKey = hasOneKey && bytes.Equal(op.Key, ops[0].Key)
		if running&waitsFor != 0 && !hasOneKey {
			return i
		}
		running |= class
		if op.Kind == unkai.Add {
			s.locks.Add(op.Key)
		}
	}
	return len(ops)
}

func (s *stageSplitter) mayReleaseLock(op *unkai.Op, class orderClass) bool {
	isCAS := op.Compare && op.Kind != unkai.Get
	isRelease := class == classDelete || isCAS
	return isRelease && s.locks.MayContain(op.Key)
}

// executeStages is frontend.Conn.Execute, one stage at a time.
// It skips the remaining stages if a graceful close has run out of time (IsOverdue).
func (c *conn) executeStages(reply func(i int)) bool {
	ops := c.Batch.Ops
	// A cluster-aware client shares a connection among callers that each wait for their replies.
	if c.extended || len(ops) == 0 {
		return c.Execute(reply)
	}
	ok := true
	var flushedAt time.Duration
	for end := 0; ok && end < len(ops); {
		if end > 0 && c.IsOverdue() {
			c.CloseAfterBatch()
			ok = false
			break
		}
		if end > 0 {
			flushedAt = c.flushIfDelayed(flushedAt)
		}
		end += c.stages.findStageEnd(ops[end:])
		c.Batch.Ops = ops[:end] // Execute skips the operations that already have results
		ok = c.Execute(reply)
	}
	c.Batch.Ops = ops
	return ok
}

// flushIfDelayed sends the replies of the earlier stages if they have waited too long. since is the
// Server.Uptime at which they began to wait, or 0 in the first call. It returns that time for the next call.
func (c *conn) flushIfDelayed(since time.Duration) time.Duration {
	now := c.s.Uptime()
	switch {
	case since == 0:
	case now-since < frontend.MaxReplyDelay:
		return since
	default:
		c.Flush() // The next Execute reports a failure
	}
	return now
}
