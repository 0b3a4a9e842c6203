package frontend

import "unkai"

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
	// With scarce memory, wait once for the whole request, so that partial requests cannot fill the budget.
	if c.Need > 0 && (c.Need < size || c.s.cfg.MaxBufferWait > 0 && c.s.budget.isScarce()) {
		size = max(c.Need, len(c.buf)+SmallBuffer)
	}
	if c.awaitMemory(size) {
		c.growBuffer(size)
	} else {
		c.rejectForMemory()
		c.compactInput()
	}
}

// awaitMemory acquires n bytes of the budget. It sends the finished replies first if it may have to wait.
func (c *Conn) awaitMemory(n int) bool {
	if c.s.budget.isScarce() && !c.freeReplyBuffer() {
		return false
	}
	return c.s.budget.acquire(c.s.ctx, n)
}

// freeReplyBuffer is like Flush, but also frees a large buffer. Connections that kept theirs while they
// wait could hold the whole budget.
func (c *Conn) freeReplyBuffer() bool {
	ok := c.Flush()
	if cap(c.Out) > SmallBuffer {
		c.Out = nil
		c.updateBudget()
	}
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
	c.updateBudget() // Release the charge for the old buffer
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

// BeginMergedReply waits until a reply that collects many values may start. Such replies reserve memory
// as they grow, so too many at once would all run out. Pass the result to EndMergedReply.
func (c *Conn) BeginMergedReply(expectedBytes int) (share int) {
	c.isMerging = true
	share = min(expectedBytes, int(c.s.mergedReplies.size/2))
	if !c.s.mergedReplies.acquire(c.s.ctx, share) {
		return 0 // The reply may still fit
	}
	return share
}

// EndMergedReply lets the next such reply start.
func (c *Conn) EndMergedReply(share int) {
	c.isMerging = false
	c.s.mergedReplies.release(share)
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

// readSpace returns the part of the buffer that the next read may fill.
func (c *Conn) readSpace() []byte {
	if c.buf == nil {
		c.small = c.s.buffers.Get().(*[]byte)
		c.buf = *c.small
	}
	return c.buf[c.w:]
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
	ws.Batch.Sender = nil
	c.protocol.ReleaseWorkspace(large)
	c.Workspace = nil
	c.updateBudget()
}
