package frontend

import "time"

// A batch that waits for distant replicas or for a disk takes about as long for 100 requests as for
// one. After such a batch, a connection therefore collects waiting input before it starts the next one, even
// if that needs a larger buffer.

const (
	// slowBatch is the duration from which a batch is worth filling. Faster batches keep the small buffer,
	// which stays in the CPU cache.
	slowBatch = 2 * time.Millisecond
	// maxGatherBytes limits the input that a connection collects for one batch. Further input waits for a later batch.
	maxGatherBytes = 1 << 20
)

// updateGatherLimit sets how much input to collect after a batch that parsed the given number of
// bytes. The limit fits a full batch of requests of the same size.
func (e *execState) updateGatherLimit(parsed int) {
	if e.last.Ops == 0 {
		return
	}
	requestSize := parsed / e.last.Ops
	e.gatherLimit = 0
	if e.handlerTime >= slowBatch {
		e.gatherLimit = min(requestSize*e.last.Limit, maxGatherBytes)
	}
}

// gatherInput appends waiting input to the read buffer, up to the gather limit.
func (c *Conn) gatherInput() { c.collectInput(c.exec.gatherLimit) }

// collectInput reads until the buffer holds limit bytes. It returns true if no more input is waiting.
// The backlog (see read_ahead.go) precedes the input in the socket.
// Without a socket.Receiver, a poll can block for gatherWait, so it is skipped unless input is likely. A drain polls
// regardless, because it must find out whether the client has paused (awaitPause).
func (c *Conn) collectInput(limit int) (isExhausted bool) {
	for c.in.unparsedLen() < limit {
		if c.in.isFull() {
			size := 2 * c.in.size()
			if !c.admission.Memory.TakeSpare(size) {
				return false
			}
			c.growBuffer(size)
		}
		n := c.ahead.backlog.take(c.in.space())
		if n == 0 && (c.reader.isWorthPolling() || c.IsDraining()) {
			n = c.reader.poll(c.in.space())
		}
		if n == 0 {
			return true
		}
		c.addInput(n)
	}
	return false
}

// AwaitInput extends Input during a batch, without moving it. It returns false if nothing arrives before the
// deadline, or if the buffer is full. It sleeps between polls, because a poll with a socket.Receiver does not block.
// Package redis uses it to see the rest of a StackExchange.Redis handshake before it replies to INFO, and to see
// whether a client sends another request after a failed EXEC.
func (c *Conn) AwaitInput(deadline time.Time) bool {
	for !c.in.isFull() && time.Now().Before(deadline) {
		n := c.ahead.backlog.take(c.in.space())
		if n == 0 {
			n = c.reader.poll(c.in.space())
		}
		if n > 0 {
			c.addInput(n)
			return true
		}
		time.Sleep(gatherWait)
	}
	return false
}
