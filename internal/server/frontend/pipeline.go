package frontend

import "time"

// A batch that waits for distant replicas or for a disk takes about as long for 100 requests as for
// one. After such a batch, a connection therefore collects all waiting input before it starts the
// next one, even if that needs a larger buffer.

const (
	// slowBatch is the duration from which a batch is worth filling.
	slowBatch = 2 * time.Millisecond
	// maxGatherBytes limits the input that a connection collects for one batch.
	maxGatherBytes = 1 << 20
	// A connection without a socket.Receiver cannot poll for input. If a read returns within
	// immediateRead, the client is pipelining, and the connection waits gatherWait for more.
	immediateRead = 50 * time.Microsecond
	gatherWait    = time.Millisecond
)

// updateGatherLimit sets how much input to collect after a batch that parsed the given number of
// bytes. The limit fits a full batch of requests of the same size.
func (c *Conn) updateGatherLimit(parsed int) {
	if c.last.Ops == 0 {
		return
	}
	requestSize := parsed / c.last.Ops
	c.gatherLimit = 0
	if c.handlerTime >= slowBatch {
		c.gatherLimit = min(requestSize*c.last.Limit, maxGatherBytes)
	}
}

// gatherInput appends waiting input to the read buffer, up to c.gatherLimit.
func (c *Conn) gatherInput() { c.collectInput(c.gatherLimit) }

// collectInput reads until the buffer holds limit bytes. It returns true if no more input is waiting.
func (c *Conn) collectInput(limit int) (isExhausted bool) {
	for c.w-c.r < limit {
		if c.w == len(c.buf) {
			if !c.client.Memory.TakeSpare(2 * len(c.buf)) {
				return false
			}
			c.growBuffer(2 * len(c.buf))
		}
		n := c.takeBacklog(c.readSpace())
		if n == 0 && (c.receiver != nil || c.inputWasWaiting || c.IsDraining()) {
			n = c.pollInput(c.readSpace())
		}
		if n == 0 {
			return true
		}
		c.addInput(n)
	}
	return false
}

// pollInput returns 0 if no input is waiting. It ignores errors, because the next regular
// read fails too.
func (c *Conn) pollInput(dst []byte) int {
	if c.receiver != nil {
		return c.receiver.TryRead(dst)
	}
	c.readDeadline = time.Now().Add(gatherWait) // prepareRead replaces it
	if c.nc.SetReadDeadline(c.readDeadline) != nil {
		return 0
	}
	n, _ := c.nc.Read(dst)
	return n
}

// readBlocking reads from a connection that has no socket.Receiver.
func (c *Conn) readBlocking() (int, error) {
	if c.gatherLimit == 0 {
		return c.nc.Read(c.readSpace())
	}
	start := time.Now()
	n, err := c.nc.Read(c.readSpace())
	c.inputWasWaiting = time.Since(start) < immediateRead
	return n, err
}

// AwaitInput extends Input during a batch, without moving it. It returns false if nothing arrives before the
// deadline, or if the buffer is full.
func (c *Conn) AwaitInput(deadline time.Time) bool {
	for c.w < len(c.buf) && time.Now().Before(deadline) {
		n := c.takeBacklog(c.readSpace())
		if n == 0 {
			n = c.pollInput(c.readSpace())
		}
		if n > 0 {
			c.addInput(n)
			return true
		}
		time.Sleep(gatherWait)
	}
	return false
}
