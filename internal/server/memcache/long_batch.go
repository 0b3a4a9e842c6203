package memcache

import (
	"unkai/internal/core/command"
	"unkai/internal/server/frontend"
)

// Each batch costs a round trip if the replicas are distant. A batch of reads may then be long: it
// may grow beyond frontend.MaxOps. The number of concurrent long batches is limited, which bounds their
// memory and the load on the replicas. The others end at frontend.MaxOps as usual.

const (
	// maxLongBatchOps limits the operations in a long batch.
	// A get of 1,000 small keys then takes one round trip instead of eight.
	maxLongBatchOps = 1024
	// connsPerLongBatch is Config.MaxConns divided by the number of concurrent long batches.
	connsPerLongBatch = 16
)

// Long batches add less than half to the operations that all connections can hold.
const _ = uint64(frontend.MaxOps/2 - (maxLongBatchOps-frontend.MaxOps)/connsPerLongBatch)

// batchLimit returns the current limit on the operations and on the requests of the batch.
func (c *conn) batchLimit() int {
	if c.isLongBatch {
		return maxLongBatchOps
	}
	return frontend.MaxOps
}

// canExtendBatch reports whether the parser may add to the batch. It makes the batch long if needed.
// An unfinished gat or gats (pendingGet.retouch) changes TTLs, so it cannot continue beyond frontend.MaxOps.
func (c *conn) canExtendBatch() bool {
	ops := c.Batch.Ops
	size := max(len(ops), len(c.requests))
	switch {
	case size < frontend.MaxOps:
		return true
	case size >= maxLongBatchOps, len(ops) == 0, c.pendingGet.lineLen > 0 && c.pendingGet.retouch:
		return false
	case c.isLongBatch: // A request that is not a plain read is the last one
		return c.hasOnlyValueReads(len(ops) - 1)
	}
	if c.s.cfg.IsDistant == nil || !c.s.cfg.IsDistant(ops[0].Key) || !c.hasOnlyValueReads(0) {
		return false
	}
	c.isLongBatch = true
	running := c.s.longBatches.Add(1)
	if running > int64(max(c.s.cfg.MaxConns/connsPerLongBatch, 1)) {
		c.endLongBatch()
	}
	return c.isLongBatch
}

// hasOnlyValueReads reports whether all operations from index first on return a value and change
// nothing. The handler can limit such reads by bytes.
func (c *conn) hasOnlyValueReads(first int) bool {
	for i := first; i < len(c.Batch.Ops); i++ {
		if op := &c.Batch.Ops[i]; !command.IsReadOnly(op) || op.NoValue {
			return false
		}
	}
	return true
}

// endLongBatch lets another connection start a long batch.
func (c *conn) endLongBatch() {
	if c.isLongBatch {
		c.isLongBatch = false
		c.s.longBatches.Add(-1)
	}
}
