package frontend

import (
	"slices"
	"time"

	"unkai"
)

// Small requests wait for the large values that are in flight. While the server has small requests,
// a connection therefore leaves most of a pipeline of large values in its socket. See
// docs/decisions/fairness.md.

const (
	// largeRequest is the average size from which the requests of a batch are limited.
	largeRequest = 8 << 10
	// A limited batch has bulkBytesPerMilli for each millisecond of latency, and at least
	// minBulkBytes. Slow disks and distant replicas then do not starve the writer.
	bulkBytesPerMilli = 16 << 10
	minBulkBytes      = 64 << 10
	// latencyWindow is the number of batches over which the latency estimate rises.
	latencyWindow = 32
)

// bulkLimit limits the input of a connection's next batch.
type bulkLimit struct {
	bytes int // 0 means no limit
	// latency follows the fastest recent batches of large requests. An average would include the
	// queueing that the limit is meant to prevent.
	latency time.Duration
}

// updateBulkLimit sets the limit after a batch whose requests had the given average size.
func (c *Conn) updateBulkLimit(requestSize int) {
	b := &c.bulk
	b.bytes = 0
	if requestSize < largeRequest || c.s.cfg.HasSmallRequests == nil {
		return
	}
	if b.latency == 0 || c.handlerTime < b.latency {
		b.latency = c.handlerTime
	} else {
		b.latency += (c.handlerTime - b.latency) / latencyWindow
	}
	if c.s.cfg.HasSmallRequests() && !c.hasDistantKey() {
		b.bytes = max(minBulkBytes, int(b.latency.Milliseconds())*bulkBytesPerMilli)
		c.gatherLimit = min(c.gatherLimit, b.bytes)
	}
}

// hasDistantKey reports whether the last batch waited for another data center. The latency does not
// show that if other batches of the connection are fast.
func (c *Conn) hasDistantKey() bool {
	isDistant := c.s.cfg.IsDistant
	return isDistant != nil && slices.ContainsFunc(c.Batch.Ops, func(op unkai.Op) bool { return isDistant(op.Key) })
}

// readSpace returns the part of the buffer that the next read may fill. A limited read includes the
// start of the following request, so that the connection keeps its buffer.
func (c *Conn) readSpace() []byte {
	if c.bulk.bytes == 0 || c.draining.Load() {
		return c.buf[c.w:]
	}
	end := c.r + max(c.bulk.bytes, c.Need)
	if end <= c.w { // The request's length is not known yet
		end = c.w + c.bulk.bytes
	}
	return c.buf[c.w:min(end+SmallBuffer, len(c.buf))]
}
