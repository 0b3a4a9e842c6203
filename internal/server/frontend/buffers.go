package frontend

import (
	"net"
	"time"

	"unkai"
)

// updateCharge charges the account with the connection's buffers, apart from the small ones.
func (c *Conn) updateCharge() {
	buffers, values := 0, 0
	if c.Workspace != nil {
		buffers = ChargedBytes(cap(c.Out))
		values = cap(c.Batch.Values) + c.Batch.HeldBytes()
	}
	if c.small == nil {
		buffers += len(c.buf)
	}
	c.client.Memory.Add(buffers - c.charged)
	c.charged = buffers
	c.client.HoldValues(values)
}

// ChargedBytes returns how many bytes of an n-byte buffer count against the account.
func ChargedBytes(n int) int { return max(n-SmallBuffer, 0) }

// ensureReadSpace moves the incomplete request to the front of the read buffer, and grows the
// buffer if it is still full.
func (c *Conn) ensureReadSpace() {
	c.compactInput()
	if c.w < len(c.buf) {
		return
	}
	// Double the buffer as data arrives. Allocating the declared length up front would let a client
	// reserve memory without sending anything.
	size := 2 * len(c.buf)
	// With scarce memory, wait once for the whole request, so that partial requests cannot fill the account.
	if c.Need > 0 && (c.Need < size || c.s.cfg.Memory.IsScarce()) {
		size = max(c.Need, len(c.buf)+SmallBuffer)
	}
	if !c.freeReplyBuffers() || c.ahead.rejecter != nil {
		return
	}
	start := time.Now()
	ok := c.Reserve(size)
	if !c.partialSince.IsZero() { // The wait does not count against the client's read deadline
		c.partialSince = c.partialSince.Add(time.Since(start))
	}
	if ok {
		c.growBuffer(size)
	} else {
		c.rejectForMemory()
		c.compactInput()
	}
}

// freeReplyBuffers sends the replies and frees their large buffers if memory is scarce. Connections that
// kept them while they wait could hold the whole account. It returns false if the write fails.
func (c *Conn) freeReplyBuffers() bool {
	if max(cap(c.Out), cap(c.Batch.Values)) <= SmallBuffer || !c.s.cfg.Memory.IsScarce() {
		return true
	}
	ok := c.Flush()
	c.Batch.Values = nil
	c.Out = nil
	c.updateCharge()
	return ok
}

func (c *Conn) compactInput() {
	if c.r > 0 {
		copy(c.buf, c.buf[c.r:c.w])
		c.w -= c.r
		c.r = 0
	}
}

// growBuffer replaces the read buffer with one of the given size, which the caller has acquired.
func (c *Conn) growBuffer(size int) {
	c.charged += size
	larger := make([]byte, size)
	copy(larger, c.buf[:c.w])
	if c.small != nil {
		c.s.buffers.Put(c.small)
		c.small = nil
	}
	c.buf = larger
	c.updateCharge() // Release the charge for the old buffer
}

// rejectForMemory discards a request that does not fit in the account. It closes the connection if
// the client would not notice an error reply.
func (c *Conn) rejectForMemory() {
	if c.Need > 0 {
		c.Counts[StoreNoMemory]++
	}
	if !c.protocol.RejectRequest() {
		c.CloseOnFailure(ErrNoBufferMemory)
	}
}

// Reserve waits for n bytes that the protocol will hold for this connection.
func (c *Conn) Reserve(n int) bool {
	if int(c.client.Memory.Held())+n <= SmallBuffer {
		c.client.Memory.Add(n)
		return true
	}
	ok := c.client.Memory.Acquire(n, c.s.cfg.MaxBufferWait)
	if !ok {
		c.s.total.noMemory.Add(1)
	}
	return ok
}

// Release returns reserved bytes. Any goroutine may call it.
func (c *Conn) Release(n int) { c.client.Memory.Add(-n) }

// Workspace holds the buffers that a connection needs while it processes requests. Workspaces are
// pooled, so idle connections use little memory and active ones get cache-warm buffers.
type Workspace struct {
	Batch       unkai.Batch
	Out         []byte // Pending replies
	largeValues []largeValue
	writeBufs   [][]byte    // out interleaved with largeValues, during a write
	writing     net.Buffers // The unsent part of writeBufs; a local variable would escape
	peakValues  int         // The largest length of Batch.Values since the workspace was acquired
	stripe      uint32      // Index into Server.durations
}

// NewWorkspace returns an empty workspace.
func (s *Server) NewWorkspace() Workspace {
	return Workspace{stripe: s.workspaces.Add(1) % durationStripes}
}

// readSpace returns the part of the buffer that the next read may fill.
func (c *Conn) readSpace() []byte {
	if c.buf == nil {
		c.takeSmallBuffer()
	}
	return c.buf[c.w:]
}

func (c *Conn) takeSmallBuffer() {
	c.small = c.s.buffers.Get().(*[]byte)
	c.buf = *c.small
}

// releaseReadBuffer frees an empty small buffer while the connection waits for input.
func (c *Conn) releaseReadBuffer() {
	if c.w == 0 && c.small != nil {
		c.s.buffers.Put(c.small)
		c.small = nil
		c.buf = nil
	}
}

// releaseBuffers frees what the connection does not need while it waits for input: its workspace
// and an empty large read buffer.
func (c *Conn) releaseBuffers() {
	ws := c.Workspace
	if ws == nil {
		return
	}
	large := c.small == nil && c.buf != nil
	if c.r == c.w {
		c.r, c.w = 0, 0
		if large {
			c.buf = nil
		}
	} else if rest := c.Input(); large && len(rest) < SmallBuffer && c.s.cfg.Memory.IsScarce() { // Each request takes its turn
		c.takeSmallBuffer()
		c.r, c.w = 0, copy(c.buf, rest)
	}
	if cap(ws.Out) > 2*flushThreshold {
		ws.Out = nil
	}
	// A mostly unused buffer is dropped, or occasional large values would leave one in every workspace.
	limit := min(max(4*ws.peakValues, flushThreshold), maxPooledValues)
	ws.peakValues = 0
	if size := cap(ws.Batch.Values); size > limit || (size > SmallBuffer && c.s.cfg.Memory.IsScarce()) {
		ws.Batch.Values, large = nil, true
	}
	if large { // The pooled workspace must not keep the large buffer reachable
		clear(ws.Batch.Ops[:cap(ws.Batch.Ops)])
		clear(ws.Batch.Results[:cap(ws.Batch.Results)])
	}
	ws.Batch.Sender = nil
	c.protocol.ReleaseWorkspace(large)
	c.Workspace = nil
	c.updateCharge()
}
