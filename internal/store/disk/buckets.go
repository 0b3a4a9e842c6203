package disk

import (
	"fmt"
	"sync/atomic"

	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/store/disk/layout"
)

// bucketTable holds the state of each bucket apart from its records. Its slices are indexed by bucket.
//
// Pebble stores each bucket's minimum ballot and watermark under metadata keys, and this table is their copy in memory.
type bucketTable struct {
	minBallots []atomic.Uint64                   // See store.Engine.MinBallot; only a drop lowers one
	watermarks []atomic.Pointer[unkai.Watermark] // Nil if the bucket has none
	dropCounts []atomic.Uint32                   // Incremented by a drop, which invalidates cached records
	dropGates  []atomic.Pointer[dropGate]        // Nil unless the bucket is being dropped
}

func newBucketTable(n int) *bucketTable {
	return &bucketTable{
		minBallots: make([]atomic.Uint64, n),
		watermarks: make([]atomic.Pointer[unkai.Watermark], n),
		dropCounts: make([]atomic.Uint32, n),
		dropGates:  make([]atomic.Pointer[dropGate], n),
	}
}

// hasMetadata reports whether a bucket has a minimum ballot or a watermark.
func (t *bucketTable) hasMetadata(b unkai.Bucket) bool {
	return t.minBallots[b].Load() != 0 || t.watermarks[b].Load() != nil
}

// Watermark implements store.Engine.
func (e *Engine) Watermark(b unkai.Bucket) unkai.Watermark {
	if w := e.buckets.watermarks[b].Load(); w != nil {
		return *w
	}
	return unkai.Watermark{}
}

// SetWatermark implements store.Engine. The caller keeps the watermark from decreasing (replica.Local.SetWatermark).
func (e *Engine) SetWatermark(b unkai.Bucket, w unkai.Watermark) error {
	err := e.commits.runExclusive(func() error {
		key := layout.WatermarkKey(b)
		if err := e.commits.commitKey(key, layout.EncodeWatermark(key, w)); err != nil {
			return err
		}
		if err := e.commits.forceSync(); err != nil {
			return err
		}
		e.buckets.watermarks[b].Store(&w) // Publish only when durable, and before a drop can run
		return nil
	})
	if err != nil {
		return fmt.Errorf("setting the watermark of bucket %d: %w", b, err)
	}
	return nil
}

// MinBallot implements store.Engine.
func (e *Engine) MinBallot(b unkai.Bucket) unkai.Ballot {
	return unkai.Ballot(e.buckets.minBallots[b].Load())
}

// publishMinBallot raises the minimum ballot in memory. The caller must also store it.
func (t *bucketTable) publishMinBallot(b unkai.Bucket, at unkai.Ballot) {
	atomicutil.StoreMax(&t.minBallots[b], uint64(at))
}

// RaiseMinBallot implements store.Engine. It fsyncs under every sync policy, because the old replicas of a
// migrating bucket delete their copies after the new ones have confirmed the minimum ballot.
func (e *Engine) RaiseMinBallot(b unkai.Bucket, at unkai.Ballot) error {
	err := e.commits.runExclusive(func() error {
		key := layout.MinBallotKey(b)
		raised := max(e.buckets.minBallots[b].Load(), uint64(at))
		if err := e.commits.commitKey(key, layout.EncodeNumbers(nil, key, raised)); err != nil {
			return err
		}
		if err := e.commits.forceSync(); err != nil {
			return err
		}
		e.buckets.publishMinBallot(b, at) // Publish only when durable, and before a drop can run
		return nil
	})
	if err != nil {
		return fmt.Errorf("raising the minimum ballot of bucket %d: %w", b, err)
	}
	return nil
}
