package memcache

import (
	"bytes"
	"time"

	"unkai"
	"unkai/internal/server/frontend"
)

// The handler makes the writes of a batch visible in order, but runs them concurrently. A lock needs two more things.
// The reads that it protects must follow its acquisition, and its release must not start before the other writes have
// a result. A connection therefore divides its batch into stages, and runs one stage at a time. An extended connection
// has no stages.

// orderClass is a set of commands, with one bit for each class. Consecutive operations of one class share a
// stage. A command is conditional if its effect depends on the stored item, as with add, cas and incr.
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

// findStageEnd returns how many of ops may run concurrently. The caller must run them all.
func findStageEnd(ops []unkai.Op) int {
	var running orderClass // The classes in the stage so far
	hasOneKey := true      // The handler then keeps the order itself
	for i := range ops {
		op := &ops[i]
		class, waitsFor := classifyOp(op)
		hasOneKey = i == 0 || (hasOneKey && bytes.Equal(op.Key, ops[0].Key))
		if running&waitsFor != 0 && !hasOneKey {
			return i
		}
		running |= class
	}
	return len(ops)
}

// executeStages is frontend.Conn.Execute, one stage at a time.
// It skips the remaining stages if a graceful close has run out of time (IsOverdue).
func (c *conn) executeStages(reply func(i int)) bool {
	ops := c.Batch.Ops
	// A cluster-aware client shares a connection among callers that each wait for their replies.
	c.IsUnordered = c.extended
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
		end += findStageEnd(ops[end:])
		// Execute skips the operations that already have results.
		c.Batch.WithPrefix(end, func(*unkai.Batch) { ok = c.Execute(reply) })
	}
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
