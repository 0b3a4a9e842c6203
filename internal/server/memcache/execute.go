package memcache

import (
	"errors"
	"net"
	"time"

	"unkai"
)

// executeBatch runs the batch's operations and appends their replies to c.out, flushing when
// needed. It returns the time spent in the handler, and false if the connection must close.
func (c *conn) executeBatch() (elapsed time.Duration, ok bool) {
	c.batch.Room = maxBatchValueBytes
	if len(c.batch.Ops) > manyOps {
		c.batch.Room = c.s.beginLargeBatch()
		defer c.s.largeBatches.Add(-1)
	}
	next := 0 // Index of the first request whose reply is incomplete
	// The handler may complete only some operations per call, to bound the memory for values.
	for first := 0; first < len(c.batch.Ops); {
		start := c.s.uptime()
		c.inHandler = true
		if c.grant == nil {
			c.s.cfg.Handler.Do(&c.batch)
		} else {
			c.executePermitted()
		}
		c.inHandler = false
		took := c.s.uptime() - start
		elapsed += took
		c.s.durations[c.stripe].observe(c.batch.Ops[first:len(c.batch.Results)], took)
		if !c.updateBudget() {
			c.dropLargeValues(first)
		}
		done := len(c.batch.Results)
		// Reply to the operations in [first, done), request by request.
		for next < len(c.requests) {
			req := &c.requests[next]
			last := min(done, req.firstOp+req.numOps)
			for i := max(first, req.firstOp); i < last; i++ {
				if c.s.detail.enabled.Load() {
					c.s.detail.record(&c.batch.Ops[i], &c.batch.Results[i])
				}
				c.appendReply(req, i)
				if c.failed || c.shouldFlush() && !c.flush() {
					return elapsed, false
				}
			}
			if done < req.firstOp+req.numOps {
				break
			}
			c.finishReply(req)
			next++
		}
		first = done
		if len(c.largeValues) > 0 && !c.flush() {
			return elapsed, false
		}
		c.batch.Values = c.batch.Values[:0]
	}
	for ; next < len(c.requests); next++ {
		c.finishReply(&c.requests[next])
	}
	return elapsed, !c.writeFailed
}

// bufferLimitError reports that the buffer budget has no space for a value. The operation itself
// may have been applied.
type bufferLimitError struct{}

func (bufferLimitError) Error() string { return "not enough buffer memory for a value of this size" }

// dropLargeValues frees memory when the budget cannot cover the results from index first on. It
// keeps the values that fit in one small buffer and turns the other results into errors.
func (c *conn) dropLargeValues(first int) {
	c.s.total.noMemory.Add(1)
	smallValues := make([]byte, 0, smallBuffer)
	for i := first; i < len(c.batch.Results); i++ {
		res := &c.batch.Results[i]
		v := res.Item.Value
		switch {
		case len(v) == 0:
		case len(v) <= cap(smallValues)-len(smallValues):
			smallValues = append(smallValues, v...)
			res.Item.Value = smallValues[len(smallValues)-len(v):]
		default:
			*res = unkai.Result{Status: unkai.InDoubt, Err: bufferLimitError{}}
		}
	}
	c.batch.Values = smallValues
	c.updateBudget()
}

// shouldFlush reports whether the pending replies must be sent before more are added: they have
// reached flushThreshold, or they exceed a small buffer and the budget is exhausted.
func (c *conn) shouldFlush() bool {
	return len(c.out) >= smallBuffer && (len(c.out) >= flushThreshold || !c.updateBudget())
}

// largeValue is a value that is sent from the batch's buffer without being copied to out. It must
// be flushed before that buffer is reused.
type largeValue struct {
	offset int // Position in out where the value belongs
	value  []byte
}

// appendDataBlock appends a value and CRLF to a text reply.
func (c *conn) appendDataBlock(value []byte) {
	c.appendValue(value)
	c.out = append(c.out, '\r', '\n')
}

// appendValue appends a value to the reply. A large value is referenced instead of copied.
func (c *conn) appendValue(value []byte) {
	if len(value) < smallBuffer {
		c.out = append(c.out, value...)
	} else {
		c.largeValues = append(c.largeValues, largeValue{len(c.out), value})
	}
}

// flush sends the pending replies. Once a write has failed, it discards them and returns false.
func (c *conn) flush() bool {
	if c.writeFailed || len(c.out) == 0 {
		c.out, c.largeValues = c.out[:0], c.largeValues[:0]
		return !c.writeFailed
	}
	n, err := c.writeReplies()
	c.counts[bytesWritten] += n
	c.out, c.largeValues = c.out[:0], c.largeValues[:0]
	if err == nil {
		return true
	}
	c.writeFailed = true
	c.logWriteError(err)
	return false
}

func (c *conn) logWriteError(err error) {
	if !errors.Is(err, net.ErrClosed) {
		c.s.cfg.Log.Debug("failed to send replies to a client", "client", c.nc.RemoteAddr(), "err", err)
	}
}

func (c *conn) writeReplies() (int64, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	size := len(c.out)
	for _, large := range c.largeValues {
		size += len(large.value)
	}
	// Setting a deadline costs as much as a small request, so set it far ahead and renew it rarely.
	if time.Until(c.writeDeadline) < writeTimeout || size > smallBuffer {
		c.writeDeadline = time.Now().Add(2*writeTimeout + transferTime(size))
		if err := c.nc.SetWriteDeadline(c.writeDeadline); err != nil {
			return 0, err
		}
	}
	if len(c.largeValues) == 0 {
		sent := c.sender.TrySend(c.out)
		if sent == len(c.out) {
			return int64(sent), nil
		}
		n, err := c.nc.Write(c.out[sent:])
		return int64(sent + n), err
	}
	c.writeBufs = c.writeBufs[:0]
	from := 0
	for _, large := range c.largeValues {
		c.writeBufs = append(c.writeBufs, c.out[from:large.offset], large.value)
		from = large.offset
	}
	c.writeBufs = append(c.writeBufs, c.out[from:])
	pieces := net.Buffers(c.writeBufs)
	return pieces.WriteTo(c.nc) // Usually one writev call
}
