package frontend

import (
	"errors"
	"net"
	"time"
)

// MaxReplyDelay is how long finished replies wait for the later requests of their pipeline.
const MaxReplyDelay = 10 * time.Millisecond

// Execute runs the pending operations and calls reply for each in order. A result's value is valid
// only during that call, unless it is passed to AppendValue. Execute returns false, and sets Quit,
// if the connection must close.
func (c *Conn) Execute(reply func(i int)) bool {
	c.Batch.Sender = c
	// The handler may complete only some operations per call, to bound the memory for values.
	for first := len(c.Batch.Results); first < len(c.Batch.Ops); {
		c.freeReplyBuffers() // HasEnded reports a failed write
		if c.HasEnded() {
			return false
		}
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
		c.s.observeBatch(c.stripe, c.Batch.Ops[first:len(c.Batch.Results)], c.Batch.Results[first:], took)
		c.peakValues = max(c.peakValues, len(c.Batch.Values))
		c.updateCharge()
		for ; first < len(c.Batch.Results); first++ {
			if c.s.Detail.Enabled.Load() {
				c.s.Detail.record(&c.Batch.Ops[first], &c.Batch.Results[first])
			}
			reply(first)
			if c.failed || !c.FlushIfFull() {
				return false
			}
			res := &c.Batch.Results[first] // It must not keep a buffer that is no longer charged
			res.Item.Value = nil
			res.Siblings = nil
		}
		// Timely replies keep a client from giving up, and reveal whether it has.
		isDelayed := c.handlerTime >= MaxReplyDelay && (first < len(c.Batch.Ops) || c.r < c.w)
		if !c.FlushValues() {
			return false
		}
		if isDelayed && !c.Flush() {
			return false
		}
		c.Batch.Values = c.Batch.Values[:0]
	}
	return !c.writeFailed
}

// HasEnded reports whether a request may have been skipped, and then sets Quit. No later one may run,
// because it could release a lock.
func (c *Conn) HasEnded() bool {
	hasEnded := c.writeFailed || c.failed || c.client.HasLeft
	c.Quit = c.Quit || hasEnded
	return hasEnded
}

// RunCommand runs a command that calls into the node. A panic in it ends the process.
func (c *Conn) RunCommand(command func()) {
	c.inHandler = true
	command()
	c.inHandler = false
}

// FlushIfFull calls Flush if the pending replies have reached flushThreshold, or if they exceed a
// small buffer and memory is scarce.
func (c *Conn) FlushIfFull() bool {
	if len(c.Out) < SmallBuffer {
		return true
	}
	if len(c.Out) < flushThreshold && !c.s.cfg.Memory.IsScarce() {
		return true
	}
	return c.Flush()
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
	if !c.writeMu.TryLock() { // Another goroutine is sending the previous reply
		c.beginWrite()
		c.writeMu.Lock()
		c.endWrite()
	}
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
	from := 0
	if len(c.largeValues) == 0 {
		from = c.sender.TrySend(c.Out)
		if from == len(c.Out) {
			return int64(from), nil
		}
	}
	sent := int64(from)
	c.writeBufs = c.writeBufs[:0]
	for _, large := range c.largeValues {
		c.writeBufs = append(c.writeBufs, c.Out[from:large.offset], large.value)
		from = large.offset
	}
	c.writeBufs = append(c.writeBufs, c.Out[from:])
	c.writing = c.writeBufs
	c.beginWrite()
	defer c.endWrite()
	n, err := c.writing.WriteTo(c.nc) // Usually one writev call
	return sent + n, err
}
