package frontend

import (
	"sync/atomic"

	"unkai"
)

// budget limits the total bytes in large buffers across all connections and sessions.
type budget struct{ available atomic.Int64 }

func (b *budget) tryAcquire(n int) bool {
	if b.available.Add(int64(-n)) >= 0 {
		return true
	}
	b.available.Add(int64(n))
	return false
}

func (b *budget) release(n int) { b.available.Add(int64(n)) }

// updateBudget adjusts the connection's charge to the memory that it uses beyond its small buffers.
// If the budget cannot cover an increase, it returns false and leaves the charge unchanged.
func (c *Conn) updateBudget() bool {
	used := 0
	if c.Workspace != nil {
		used = ChargedBytes(cap(c.Out)) + ChargedBytes(cap(c.Batch.Values)+c.Batch.HeldBytes())
	}
	if c.small == nil {
		used += len(c.buf)
	}
	switch growth := used - c.charged; {
	case growth > 0:
		if !c.s.budget.tryAcquire(growth) {
			return false
		}
	case growth < 0:
		c.s.budget.release(-growth)
	}
	c.charged = used
	return true
}

// ChargedBytes returns how many bytes of an n-byte buffer count against the budget.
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
	if c.Need > 0 && c.Need < size {
		size = max(c.Need, len(c.buf)+SmallBuffer)
		if c.bulk.bytes > 0 { // See readSpace
			size += SmallBuffer
		}
	}
	if !c.growBuffer(size) {
		c.rejectForMemory()
		c.compactInput()
	}
}

func (c *Conn) compactInput() {
	if c.r > 0 {
		copy(c.buf, c.buf[c.r:c.w])
		c.w -= c.r
		c.r = 0
	}
}

// growBuffer replaces the read buffer with one of the given size, if the budget allows.
func (c *Conn) growBuffer(size int) bool {
	if !c.s.budget.tryAcquire(size) {
		return false
	}
	c.charged += size
	larger := make([]byte, size)
	copy(larger, c.buf[:c.w])
	if c.small != nil {
		c.s.buffers.Put(c.small)
		c.small = nil
	}
	c.buf = larger
	c.updateBudget() // Release the charge for the old buffer
	return true
}

// rejectForMemory discards a request that does not fit in the budget. It closes the connection if
// the client would not notice an error reply.
func (c *Conn) rejectForMemory() {
	c.s.total.noMemory.Add(1)
	if c.Need > 0 {
		c.Counts[StoreNoMemory]++
	}
	if !c.protocol.RejectRequest() {
		c.CloseOnFailure(ErrNoBufferMemory)
	}
}

// Reserve charges n bytes that the caller holds to the buffer budget, if it has space.
func (s *Server) Reserve(n int) bool {
	ok := s.budget.tryAcquire(n)
	if !ok {
		s.total.noMemory.Add(1)
	}
	return ok
}

// Release returns reserved bytes to the buffer budget.
func (s *Server) Release(n int) { s.budget.release(n) }

// Workspace holds the buffers that a connection needs while it processes requests. Workspaces are
// pooled, so idle connections use little memory and active ones get cache-warm buffers.
type Workspace struct {
	Batch       unkai.Batch
	Out         []byte // Pending replies
	largeValues []largeValue
	writeBufs   [][]byte // out interleaved with largeValues, during a write
	stripe      uint32   // Index into Server.durations
}

// NewWorkspace returns an empty workspace.
func (s *Server) NewWorkspace() Workspace {
	return Workspace{stripe: s.workspaces.Add(1) % durationStripes}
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
	}
	if cap(ws.Out) > 2*flushThreshold {
		ws.Out = nil
	}
	if cap(ws.Batch.Values) > 2*maxBatchValueBytes {
		ws.Batch.Values, large = nil, true
	}
	if large { // The pooled workspace must not keep the large buffer reachable
		clear(ws.Batch.Ops[:cap(ws.Batch.Ops)])
		clear(ws.Batch.Results[:cap(ws.Batch.Results)])
	}
	c.protocol.ReleaseWorkspace(large)
	c.Workspace = nil
	c.updateBudget()
}
