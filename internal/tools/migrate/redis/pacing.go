package redis

import (
	"fmt"
	"math"

	"unkai/internal/base/humanize"
)

// Redis counts the replies that it has yet to send toward its maxmemory. A large reply therefore makes it evict
// keys, or reject writes. This file limits the replies to a share of the free memory.

const (
	// The limits of the estimated size of the replies that are requested together. The lower one fits into the
	// buffer that every connection has.
	minChunkBytes = 8 << 10
	maxChunkBytes = 2 << 20
	// minFreeBytes is what an import needs at its start. Redis allocates most of it for the connections, and for
	// the latency histogram of each command that it serves for the first time.
	minFreeBytes = 768 << 10
	unlimited    = math.MaxInt64
)

// pacing is the number of bytes that a source has below its maxmemory, or unlimited.
type pacing int64

func (p pacing) isLimited() bool { return p != unlimited }

// chunkBytes leaves most of the free memory to the application, and to errors of the estimates.
func (p pacing) chunkBytes() int64 { return min(max(int64(p)/16, minChunkBytes), maxChunkBytes) }

// wholeValueBytes is the size from which a value is read in pieces.
func (p pacing) wholeValueBytes() int64 { return max(int64(p)/16, minChunkBytes) }

// fitsElement reports whether the source can send one member of a collection, which cannot be read in pieces.
// Redis rounds the allocation up.
func (p pacing) fitsElement(size int64) bool { return size <= max(int64(p)/2, minChunkBytes) }

func (p pacing) keysPerPage() int {
	const assumedKeyBytes, maxKeys = 256, 1000
	return int(min(p.chunkBytes()/assumedKeyBytes, maxKeys))
}

// freeMemory returns the bytes below maxmemory, or unlimited.
func (info serverInfo) freeMemory() int64 {
	limit := info.number("maxmemory")
	if limit <= 0 {
		return unlimited
	}
	return limit - info.number("used_memory") + info.number("mem_not_counted_for_evict")
}

// isFullCache reports whether the server already evicts keys in its normal work. More memory would not help, because
// its clients would fill it.
func (info serverInfo) isFullCache() bool { return info.number("evicted_keys") > 0 }

// checkFreeMemory rejects a server on which even the smallest chunks would cause the first evictions or errors.
func (info serverInfo) checkFreeMemory() error {
	free := info.freeMemory()
	if free >= minFreeBytes || info.isFullCache() {
		return nil
	}
	return fmt.Errorf("the source has only %s left below its maxmemory, so reading it could evict keys or fail "+
		"writes: first run CONFIG SET maxmemory %d there",
		humanize.Bytes(max(free, 0)), info.number("maxmemory")-free+4*minFreeBytes)
}
