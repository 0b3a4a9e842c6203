package frontend

import (
	"errors"
	"net"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/command"
)

// Execute runs the pending operations and calls reply for each in order. A result's value is valid
// only during that call, unless it is passed to AppendValue. Execute returns false, and sets Quit,
// if the connection must close.
func (c *Conn) Execute(reply func(i int)) bool {
	c.Batch.Sender = c
	c.Batch.Room = maxBatchValueBytes
	if len(c.Batch.Ops) > manyOps {
		c.Batch.Room = c.s.beginLargeBatch()
		defer c.s.largeBatches.Add(-1)
	}
	repeats := 0
	// The handler may complete only some operations per call, to bound the memory for values.
	for first := len(c.Batch.Results); first < len(c.Batch.Ops); {
		start := c.s.Uptime()
		c.inHandler = true
		if c.Grant == nil {
			c.s.cfg.Handler.Do(&c.Batch)
		} else {
			c.executePermitted()
		}
		c.inHandler = false
		took := c.s.Uptime() - start
		c.handlerTime += took
		c.s.durations[c.stripe].observe(c.Batch.Ops[first:len(c.Batch.Results)], took)
		if !c.updateBudget() {
			if c.canRepeatReads(first) && repeats < maxReadRepeats {
				repeats++
				c.awaitReplyMemory(first)
				continue
			}
			c.dropLargeValues(first)
		}
		repeats = 0
		for ; first < len(c.Batch.Results); first++ {
			if c.s.Detail.Enabled.Load() {
				c.s.Detail.record(&c.Batch.Ops[first], &c.Batch.Results[first])
			}
			if reply(first); c.failed || !c.FlushIfFull() {
				return false
			}
		}
		if !c.FlushValues() {
			return false
		}
		c.Batch.Values = c.Batch.Values[:0]
		mayWait := first < len(c.Batch.Ops) && c.Batch.Room < maxBatchValueBytes // Behind many other batches
		if cap(c.Batch.Values) > SmallBuffer && (mayWait || c.s.budget.isScarce()) {
			c.forgetValues()
		}
		if cap(c.Out) > SmallBuffer && first < len(c.Batch.Ops) && c.s.budget.isScarce() && !c.freeReplyBuffer() {
			return false
		}
	}
	return !c.writeFailed
}

// RunCommand runs a command that calls into the node. A panic in it ends the process.
func (c *Conn) RunCommand(command func()) {
	c.inHandler = true
	command()
	c.inHandler = false
}

// maxReadRepeats allows for values that grow between the attempts.
const maxReadRepeats = 2

// noMemoryResult replaces the result of an operation whose value does not fit into the budget.
func noMemoryResult(op *unkai.Op) unkai.Result {
	if command.IsReadOnly(op) {
		return unkai.Result{Status: unkai.Failed, Err: ErrNoBufferMemory}
	}
	return unkai.Result{Status: unkai.InDoubt, Err: ErrNoBufferMemory}
}

// canRepeatReads reports whether the operations that have run from index first on may run again.
func (c *Conn) canRepeatReads(first int) bool {
	b := &c.Batch
	hasWon := func(res unkai.Result) bool { return res.Won }
	if slices.ContainsFunc(b.Results[first:], hasWon) || slices.ContainsFunc(b.Held, hasWon) {
		return false
	}
	return c.s.cfg.MaxBufferWait > 0 && !c.isMerging && !slices.ContainsFunc(b.Ops[first:len(b.Results)+len(b.Held)], func(op unkai.Op) bool { return !command.IsReadOnly(&op) })
}

// awaitReplyMemory discards the results from index first on, and waits for the memory that they need.
func (c *Conn) awaitReplyMemory(first int) {
	b := &c.Batch
	needed := cap(b.Values) + b.HeldBytes()
	clear(b.Results[first:])
	b.Results = b.Results[:first]
	b.Held = nil
	c.forgetValues()
	if c.awaitMemory(needed) {
		c.charged += needed
	}
}

// forgetValues frees the values of the results, whose replies must have been appended.
func (c *Conn) forgetValues() {
	for i := range c.Batch.Results {
		c.Batch.Results[i].Item.Value = nil
	}
	c.Batch.Values = nil
	c.updateBudget()
}

// dropLargeValues frees memory when the budget cannot cover the results from index first on. It
// keeps the values that fit in one small buffer and turns the other results into errors.
func (c *Conn) dropLargeValues(first int) {
	c.s.total.noMemory.Add(1)
	smallValues := make([]byte, 0, SmallBuffer)
	for i := first; i < len(c.Batch.Results); i++ {
		res := &c.Batch.Results[i]
		v := res.Item.Value
		switch {
		case len(v) == 0:
		case len(v) <= cap(smallValues)-len(smallValues):
			smallValues = append(smallValues, v...)
			res.Item.Value = smallValues[len(smallValues)-len(v):]
		default:
			*res = noMemoryResult(&c.Batch.Ops[i])
		}
	}
	c.Batch.Values = smallValues
	c.updateBudget()
}

// FlushIfFull calls Flush if the pending replies have reached flushThreshold, or if they exceed a
// small buffer and the budget is exhausted.
func (c *Conn) FlushIfFull() bool {
	return len(c.Out) < SmallBuffer || c.flushLargeOutput()
}

func (c *Conn) flushLargeOutput() bool {
	return len(c.Out) < flushThreshold && c.updateBudget() || c.Flush()
}

// FlushValues calls Flush if the pending replies reference a value, so that its memory can be reused.
func (c *Conn) FlushValues() bool { return len(c.largeValues) == 0 || c.Flush() }

// largeValue is a value that is sent from the batch's buffer without being copied to out. It must
// be flushed before that buffer is reused.
type largeValue struct {
	offset int // Position in out where the value belongs
	value  []byte
}

// AppendValue appends a value to the reply. A large value is referenced instead of copied.
func (c *Conn) AppendValue(value []byte) {
	if len(value) < SmallBuffer {
		c.Out = append(c.Out, value...)
	} else {
		c.largeValues = append(c.largeValues, largeValue{len(c.Out), value})
	}
}

// Flush sends the pending replies. After a failed write it discards them, sets Quit and returns false.
func (c *Conn) Flush() bool {
	if c.writeFailed || len(c.Out) == 0 {
		c.Out, c.largeValues = c.Out[:0], c.largeValues[:0]
		return !c.writeFailed
	}
	n, err := c.writeReplies()
	c.Counts[BytesWritten] += n
	clear(c.largeValues) // The pooled workspace must not keep them reachable
	clear(c.writeBufs)
	c.Out, c.largeValues = c.Out[:0], c.largeValues[:0]
	if err == nil {
		return true
	}
	c.writeFailed, c.Quit = true, true
	c.logWriteError(err)
	return false
}

func (c *Conn) logWriteError(err error) {
	if !errors.Is(err, net.ErrClosed) {
		c.s.cfg.Log.Debug("failed to send replies to a client", "client", c.nc.RemoteAddr(), "err", err)
	}
}

func (c *Conn) writeReplies() (int64, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	size := len(c.Out)
	for _, large := range c.largeValues {
		size += len(large.value)
	}
	// Setting a deadline costs as much as a small request, so set it far ahead and renew it rarely.
	if time.Until(c.writeDeadline) < writeTimeout || size > SmallBuffer {
		c.writeDeadline = time.Now().Add(2*writeTimeout + transferTime(size))
		if err := c.nc.SetWriteDeadline(c.writeDeadline); err != nil {
			return 0, err
		}
	}
	if len(c.largeValues) == 0 {
		sent := c.sender.TrySend(c.Out)
		if sent == len(c.Out) {
			return int64(sent), nil
		}
		n, err := c.nc.Write(c.Out[sent:])
		return int64(sent + n), err
	}
	c.writeBufs = c.writeBufs[:0]
	from := 0
	for _, large := range c.largeValues {
		c.writeBufs = append(c.writeBufs, c.Out[from:large.offset], large.value)
		from = large.offset
	}
	c.writeBufs = append(c.writeBufs, c.Out[from:])
	pieces := net.Buffers(c.writeBufs)
	return pieces.WriteTo(c.nc) // Usually one writev call
}
