package replica

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/store"
)

// The scrub (scrub.go) uses this file to verify a bucket's Merkle tree and usage counters (usage.go). Writes update
// both incrementally, so an error would otherwise persist. Churn is the sum of the absolute changes to the counters.

// treeCheck compares a bucket's tree and usage counters with a slow scan. It needs no snapshot and
// does not block a rebuild, because it ignores the leaves that change during the scan. The counters
// may differ from the scan by as much as the writes during the scan have changed them.
//
// A key that is created and purged during the scan can cause a false alarm, which costs a rebuild.
type treeCheck struct {
	bucket     kv.Bucket
	generation int          // tree.generation before the scan; each invalidation of the tree increments it
	before     []uint64     // The leaves before the scan
	layout     *usageLayout // Nil if the usage is not counted
	churn      tally        // bucketUsage.churn before the scan

	digests  *merkle.Tree // Nil if there is nothing to check
	counters []tally
}

// beginTreeCheck must be called before the scan starts.
func (ts *Trees) beginTreeCheck(b kv.Bucket) *treeCheck {
	t := &ts.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	c := &treeCheck{bucket: b, generation: t.generation}
	if t.built {
		c.before, c.digests = slices.Clone(t.digests.Leaves()), merkle.New(ts.bucketBits(), t.digests.Depth())
	}
	if t.usage.counted {
		c.layout, c.churn = t.usage.layout, t.usage.churn
		c.counters = make([]tally, len(c.layout.ledgers))
	}
	return c
}

func (c *treeCheck) addRecord(e *store.Entry) {
	if c.digests != nil {
		c.digests.Update(e.Hash, 0, RecordVersion(&e.Record))
	}
	if c.layout != nil {
		slot, u := c.layout.measureEntry(e.Key, &e.Record)
		c.counters[slot].add(u, 1)
	}
}

// endTreeCheck reports whether the tree and the counters match the scan, as far as it can tell.
// The scrub rebuilds the tree after a mismatch.
func (ts *Trees) endTreeCheck(c *treeCheck) bool {
	ts.replica.WaitForInFlight() // Every write that the scan saw has now been reported to the tree
	t := &ts.buckets[c.bucket]
	t.mu.Lock()
	defer t.mu.Unlock()
	after := t.digests.Leaves()
	isSameTree := c.digests != nil && t.generation == c.generation && len(after) == len(c.before)
	// A running purge may have removed a record from the store, but not yet from the tree.
	if !isSameTree || t.activePurges > 0 {
		return true
	}
	for i, scanned := range c.digests.Leaves() {
		if after[i] == c.before[i] && after[i] != scanned {
			return false
		}
	}
	if c.layout == nil || c.layout != t.usage.layout {
		return true
	}
	tolerance := t.usage.churn
	tolerance.add(c.churn, -1)
	return slices.EqualFunc(c.counters, t.usage.readCounters(), func(a, b tally) bool { return a.isNear(b, tolerance) })
}
