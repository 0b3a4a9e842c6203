package frontend

import (
	"time"

	"unkai/internal/core/kv"
)

// MaxReplyDelay is how long finished replies wait for the later requests of their pipeline.
const MaxReplyDelay = 10 * time.Millisecond

// execState describes the batch that a connection is running, or ran last. The Handler is the node's or the
// gateway's router.
type execState struct {
	last        Progress      // Of the latest complete batch
	handlerTime time.Duration // What the batch has spent in the Handler so far
	inHandler   bool          // The Handler or RunCommand is running; see Conn.recoverPanic
	gatherLimit int           // Bytes of waiting input to collect before the next batch; see pipeline.go
}

// Execute runs the pending operations and calls reply for each in order. A result's value is valid
// only during that call, unless it is passed to AppendValue. Execute returns false, and sets Quit,
// if the connection must close.
func (c *Conn) Execute(reply func(i int)) bool {
	c.Batch.Sender = c
	c.Batch.Order = kv.InOrder
	if c.IsUnordered {
		c.Batch.Order = kv.Unordered
	}
	if len(c.Batch.Results) < len(c.Batch.Ops) && !c.prepareCall() {
		return false
	}
	ok := c.Batch.Stream(c.callHandler, func(first int) bool { return c.sendResults(first, reply) })
	return ok && !c.writer.hasFailed
}

// prepareCall reports whether the connection may run more operations.
func (c *Conn) prepareCall() bool {
	c.freeReplyBuffers() // HasEnded reports a failed write
	return !c.HasEnded()
}

// sendResults replies to the operations from index first on that have a result. It returns false if the connection must
// close.
func (c *Conn) sendResults(first int, reply func(i int)) bool {
	b := &c.Batch
	for i := first; i < len(b.Results); i++ {
		res := &b.Results[i]
		if c.s.Detail.Enabled.Load() {
			c.s.Detail.record(&b.Ops[i], res)
		}
		reply(i)
		if c.isAborted || !c.FlushIfFull() {
			return false
		}
		res.Item.Value = nil // It must not keep a buffer that is no longer charged
		res.Siblings = nil
	}
	// Timely replies keep a client from giving up, and reveal whether it has.
	hasPendingOps := len(b.Results) < len(b.Ops)
	isDelayed := c.exec.handlerTime >= MaxReplyDelay && (hasPendingOps || !c.in.isEmpty())
	if !c.FlushValues() {
		return false
	}
	if isDelayed && !c.Flush() {
		return false
	}
	return !hasPendingOps || c.prepareCall()
}

// callHandler completes one or more pending operations. It records their latency and
// charges their values to the memory account.
func (c *Conn) callHandler(b *kv.Batch) {
	first := len(b.Results)
	start := c.s.Uptime()
	c.exec.inHandler = true
	if c.Grant == nil {
		c.s.cfg.Handler.Do(b)
	} else {
		c.executePermitted(c.s.cfg.Handler, b)
	}
	c.exec.inHandler = false
	took := c.s.Uptime() - start
	c.exec.handlerTime += took
	c.s.observeBatch(c.stripe, b.Ops[first:len(b.Results)], b.Results[first:], took)
	c.peakValues = max(c.peakValues, len(b.Values))
	c.updateCharge()
}

// HasEnded reports whether a request may have been skipped, and then sets Quit. No later one may run,
// because it could release a client's lock although a write that the lock protects was skipped.
// HasLeft means that admission control has found the connection closed.
func (c *Conn) HasEnded() bool {
	hasEnded := c.writer.hasFailed || c.isAborted || c.admission.HasLeft
	if hasEnded {
		c.Quit = true
	}
	return hasEnded
}

// RunCommand runs a command that calls into the node. A panic in it ends the process.
func (c *Conn) RunCommand(command func()) {
	c.exec.inHandler = true
	command()
	c.exec.inHandler = false
}
