package redis

import (
	"bytes"
	"slices"
	"time"

	"unkai"
)

// Writes that run together become visible in order (package hold). A lock needs two more things. The requests that it
// protects must follow its acquisition, and its release must not start before they have a result. A connection
// therefore runs its steps in stages, one at a time. The steps of a stage run concurrently and can share an fsync. They
// either use one record, or are all of one kind. A stage has no write operations beside procedures on other records,
// because these run first.
//
// The locks are those of applications, which take one with SET NX.

// maxReplyDelay is how long the replies of finished stages may wait for later stages to start.
// Fast stages therefore share one write to the socket.
const maxReplyDelay = time.Millisecond

// stepKind identifies the steps that may run concurrently. The zero value stands for the operations that
// read, or that change a value or TTL unconditionally.
type stepKind struct {
	op        unkai.Kind // Of a delete or a conditional operation
	procedure *procedure // An example of the calls
}

func classifyOp(op *unkai.Op) stepKind {
	if op.Kind == unkai.Get || op.Kind == unkai.Set || op.Kind == unkai.Touch {
		return stepKind{}
	}
	return stepKind{op: op.Kind}
}

func (k stepKind) matches(other stepKind) bool {
	if k.procedure == nil || other.procedure == nil {
		return k == other
	}
	return slices.EqualFunc(k.procedure.calls, other.procedure.calls, isSameCall)
}

func isSameCall(a, b call) bool {
	return a.cmd == b.cmd && (a.script == nil || a.script.sha == b.script.sha)
}

// stage describes the pending steps that have a key. Its keys are record IDs. The zero value is empty.
type stage struct {
	kind         stepKind // Of the first step
	lastKey      []byte
	severalKeys  bool
	severalKinds bool
}

// add reports whether a step may join the stage. If it returns false, the stage is invalid.
func (s *stage) add(key []byte, kind stepKind) bool {
	if s.lastKey == nil {
		s.kind = kind
	} else {
		s.severalKeys = s.severalKeys || !bytes.Equal(key, s.lastKey)
		s.severalKinds = s.severalKinds || !s.kind.matches(kind)
	}
	s.lastKey = key
	return !s.severalKeys || !s.severalKinds
}

// joinStage reports whether a step may run together with the pending ones. Otherwise the caller must call
// startStage.
func (c *conn) joinStage(key []byte, kind stepKind) bool { return c.stage.add(key, kind) }

// joinStageWithOp is joinStage for an operation. An EXPIRE counts as a part of the preceding command on
// its record, so that pairs of INCR and EXPIRE share a stage.
func (c *conn) joinStageWithOp(id []byte, op *unkai.Op) bool {
	if op.Kind == unkai.Touch && bytes.Equal(id, c.stage.lastKey) {
		return true
	}
	return c.joinStage(id, classifyOp(op))
}

// startStage runs the pending steps, and starts a stage for the next one.
func (c *conn) startStage(key []byte, kind stepKind) {
	start := c.s.front.Uptime()
	c.runSteps()
	c.exchange.replyDelay += c.s.front.Uptime() - start
	if c.exchange.replyDelay > maxReplyDelay {
		c.exchange.replyDelay = 0
		c.Flush() // A failure ends the batch
	}
	c.stage = stage{kind: kind, lastKey: key}
}
