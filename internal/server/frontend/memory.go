package frontend

import (
	"time"

	"unkai/internal/datapath/admission"
)

// This file grows and frees a connection's buffers, and charges them to the process's memory account
// (Config.Memory). See docs/decisions/admission.md.

const (
	// SmallBuffer is the size up to which a buffer does not count against the account.
	SmallBuffer = admission.FreeBytes
	// maxPooledValues limits the buffer for values that an unused workspace keeps while memory is plentiful.
	// A larger buffer is freed, because pooled workspaces are not charged to the account.
	maxPooledValues = 3 << 20
)

// ChargedBytes returns how many bytes of an n-byte buffer count against the account.
func ChargedBytes(n int) int { return max(n-SmallBuffer, 0) }

// updateCharge charges the account with the connection's buffers, apart from the small ones.
func (c *Conn) updateCharge() {
	buffers, values := 0, 0
	if c.Workspace != nil {
		buffers = ChargedBytes(cap(c.Out))
		values = cap(c.Batch.Values) + c.Batch.ParkedBytes()
	}
	if c.in.isLarge() {
		buffers += c.in.size()
	}
	c.admission.Memory.Add(buffers - c.charged)
	c.charged = buffers
	c.admission.ChargeValues(values)
}

// Reserve waits for n bytes that the protocol will hold for this connection.
// It returns false if they are not available within Config.MaxBufferWait.
func (c *Conn) Reserve(n int) bool {
	memory := c.admission.Memory
	if int(memory.Balance())+n <= SmallBuffer {
		memory.Add(n)
		return true
	}
	ok := memory.Acquire(n, c.s.cfg.MaxBufferWait)
	if !ok {
		c.s.total.noMemory.Add(1)
	}
	return ok
}

// Release returns reserved bytes. Any goroutine may call it.
func (c *Conn) Release(n int) { c.admission.Memory.Add(-n) }

// ensureReadSpace moves the incomplete request to the front of the read buffer, and grows the
// buffer if it is still full. c.Need is the length of input that the parser waits for, or 0 if that is unknown.
func (c *Conn) ensureReadSpace() {
	c.in.compact()
	if !c.in.isFull() {
		return
	}
	// Double the buffer as data arrives. Allocating the declared length up front would let a client
	// reserve memory without sending anything.
	size := 2 * c.in.size()
	// Grow to the request's known length instead if that is less than double, or if memory is scarce. The connection
	// then waits once for the whole request, so that partial requests cannot fill the account.
	if c.Need > 0 && (c.Need < size || c.s.cfg.Memory.IsScarce()) {
		size = max(c.Need, c.in.size()+SmallBuffer)
	}
	// A rejecting connection runs no further request, so it needs no larger buffer.
	if !c.freeReplyBuffers() || c.ahead.isRejecting() {
		return
	}
	start := time.Now()
	ok := c.Reserve(size)
	c.reader.excludeWait(start)
	if ok {
		c.growBuffer(size)
	} else {
		c.rejectForMemory()
		c.in.compact()
	}
}

// growBuffer replaces the read buffer with one of the given size, which the caller has acquired.
func (c *Conn) growBuffer(size int) {
	c.charged += size
	c.in.grow(size)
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

// releaseBuffers frees what the connection does not need while it waits for input: its workspace
// and an empty large read buffer.
func (c *Conn) releaseBuffers() {
	ws := c.Workspace
	if ws == nil {
		return
	}
	hadLargeInput := c.in.isLarge()
	switch {
	case c.in.isEmpty():
		c.in.reset()
	case hadLargeInput && c.in.unparsedLen() < SmallBuffer && c.s.cfg.Memory.IsScarce():
		c.in.shrink() // The next large request waits for memory like those of other clients
	}
	if cap(ws.Out) > 2*flushThreshold {
		ws.Out = nil
	}
	dropsValues := c.hasOversizedValues()
	if dropsValues {
		ws.Batch.Values = nil
	}
	ws.peakValues = 0
	dropReferences := hadLargeInput || dropsValues // The pooled workspace must not keep a large buffer reachable
	if dropReferences {
		clear(ws.Batch.Ops[:cap(ws.Batch.Ops)])
		clear(ws.Batch.Results[:cap(ws.Batch.Results)])
	}
	ws.Batch.Sender = nil
	c.protocol.ReleaseWorkspace(dropReferences)
	c.Workspace = nil
	c.updateCharge()
}

// hasOversizedValues reports whether the buffer for values is too large to stay in the pooled workspace.
// A mostly unused buffer is too large, or occasional large values would leave one in every workspace.
func (c *Conn) hasOversizedValues() bool {
	size := cap(c.Batch.Values)
	limit := min(max(4*c.peakValues, flushThreshold), maxPooledValues)
	return size > limit || (size > SmallBuffer && c.s.cfg.Memory.IsScarce())
}
