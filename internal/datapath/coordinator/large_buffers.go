package coordinator

import (
	"cmp"
	"sync"
)

// largeBuffers holds the buffers of rounds that have read a large value. Allocating one costs more than the read. They
// have their own pool, so that the garbage collector frees them as soon as only small values are in use.
var largeBuffers sync.Pool // Of *[]byte

// maxLargeBuffer limits the buffers in the pool.
const maxLargeBuffer = 2 << 20

// growReadBuffer prepares the driver for a local read. An operation that is alone in its batch usually has no quota, so
// the budget has not found its size. The driver then expects the size of its previous read.
func (d *driver) growReadBuffer(needs localReadNeeds) {
	size := cmp.Or(needs.valueLen, d.previousReadLen)
	d.previousReadLen = 0 // The key's later rounds keep the buffer of this one
	if !needs.needsValue || size <= maxPooledBytes || cap(d.call.Buf) >= size {
		return
	}
	if buf, ok := largeBuffers.Get().(*[]byte); ok && cap(*buf) >= size {
		d.call.Buf = *buf
	}
}

// releaseReadBuffer passes a large buffer to the next round that needs one.
func (d *driver) releaseReadBuffer() {
	d.previousReadLen = len(d.call.Buf)
	if size := cap(d.call.Buf); size > maxPooledBytes && size <= maxLargeBuffer {
		largeBuffers.Put(new(d.call.Buf))
		d.call.Buf = nil
	}
}
