package memcache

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
func (c *conn) updateBudget() bool {
	used := 0
	if c.workspace != nil {
		used = chargedBytes(cap(c.out)) + chargedBytes(cap(c.batch.Values)+c.batch.HeldBytes())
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

// chargedBytes returns how many bytes of an n-byte buffer count against the budget.
func chargedBytes(n int) int { return max(n-smallBuffer, 0) }

// ensureReadSpace moves the incomplete request to the front of the read buffer, and grows the
// buffer if it is still full.
func (c *conn) ensureReadSpace() {
	if c.r > 0 {
		copy(c.buf, c.buf[c.r:c.w])
		c.w -= c.r
		c.r = 0
	}
	if c.w < len(c.buf) {
		return
	}
	// Double the buffer as data arrives. Allocating the declared length up front would let a client
	// reserve memory without sending anything.
	size := 2 * len(c.buf)
	if c.need > 0 && c.need < size {
		size = max(c.need, len(c.buf)+smallBuffer)
	}
	if !c.growBuffer(size) {
		c.rejectForMemory()
	}
}

// growBuffer replaces the read buffer with one of the given size, if the budget allows.
func (c *conn) growBuffer(size int) bool {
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

// noMemory is memcached's reply when it cannot allocate memory for a value.
const noMemory = "SERVER_ERROR out of memory storing object"

// rejectForMemory discards a request that does not fit in the budget. It closes the connection if
// the client would not notice an error reply.
func (c *conn) rejectForMemory() {
	c.s.total.noMemory.Add(1)
	if c.need > 0 {
		c.counts[storeNoMemory]++
	}
	if c.need == 0 || c.noMemoryReply.quiet { // A long key list, or a client that expects no reply
		c.closeOnFailure(bufferLimitError{})
		return
	}
	c.finishReply(&c.noMemoryReply)
	c.skip = c.need - (c.w - c.r)
	c.r, c.w = 0, 0
}

// workspace holds the buffers that a connection needs while it processes requests. Workspaces are
// pooled, so idle connections use little memory and active ones get cache-warm buffers.
type workspace struct {
	batch       unkai.Batch
	requests    []request
	scratch     []byte // Keys decoded from base64
	out         []byte // Pending replies
	largeValues []largeValue
	writeBufs   [][]byte // out interleaved with largeValues, during a write
	stripe      uint32   // Index into Server.durations
}

// releaseBuffers frees what the connection does not need while it waits for input: its workspace
// and an empty large read buffer.
func (c *conn) releaseBuffers() {
	ws := c.workspace
	large := c.small == nil && c.buf != nil
	if c.r == c.w {
		c.r, c.w = 0, 0
		if large {
			c.buf = nil
		}
	}
	if cap(ws.out) > 2*flushThreshold {
		ws.out = nil
	}
	if cap(ws.batch.Values) > 2*maxBatchValueBytes {
		ws.batch.Values, large = nil, true
	}
	if large { // The pooled workspace must not keep the large buffer reachable
		clear(ws.batch.Ops[:cap(ws.batch.Ops)])
		clear(ws.batch.Results[:cap(ws.batch.Results)])
		clear(ws.requests[:cap(ws.requests)])
		clear(ws.largeValues[:cap(ws.largeValues)])
		clear(ws.writeBufs[:cap(ws.writeBufs)])
	}
	c.s.workspaces.Put(ws)
	c.workspace = nil
	c.updateBudget()
}
