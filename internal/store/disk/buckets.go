package disk

import (
	"fmt"
	"sync/atomic"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/kv"
	"unkai/internal/store/disk/layout"
)

// bucketTable holds the state of each bucket apart from its records. Its slices are indexed by bucket.
//
// Pebble stores each bucket's minimum ballot and watermark under metadata keys, and this table is their copy in memory.
type bucketTable struct {
	minBallots []atomic.Uint64                // See store.Engine.MinBallot; only a drop lowers one
	watermarks []atomic.Pointer[kv.Watermark] // Nil if the bucket has none
	dropCounts []atomic.Uint32                // Incremented by a drop, which invalidates cached records
	dropGates  []atomic.Pointer[dropGate]     // Nil unless the bucket is being dropped
}

func newBucketTable(n int) *bucketTable {
	return &bucketTable{
		minBallots: make([]atomic.Uint64, n),
		watermarks: make([]atomic.Pointer[kv.Watermark], n),
		dropCounts: make([]atomic.Uint32, n),
		dropGates:  make([]atomic.Pointer[dropGate], n),
	}
}

// hasMetadata reports whether a bucket has a minimum ballot or a watermark.
func (t *bucketTable) hasMetadata(b kv.Bucket) bool {
	return t.minBallots[b].Load() != 0 || t.watermarks[b].Load() != nil
}

// Watermark implements store.Engine.
func (e *Engine) Watermark(b kv.Bucket) kv.Watermark {
	if w := e.buckets.watermarks[b].Load(); w != nil {
		return *w
	}
	return kv.Watermark{}
}

// SetWatermark implements store.Engine. The caller keeps the watermark from decreasing (replica.Local.SetWatermark).
func (e *Engine) SetWatermark(b kv.Bucket, w kv.Watermark) error {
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
func (e *Engine) MinBallot(b kv.Bucket) kv.Ballot {
	return kv.Ballot(e.buckets.minBallots[b].Load())
}

// publishMinBallot raises the minimum ballot in memory. The caller must also store it.
func (t *bucketTable) publishMinBallot(b kv.Bucket, at kv.Ballot) {
	atomicutil.StoreMax(&t.minBallots[b], uint64(at))
}

// RaiseMinBallot implements store.Engine. It fsyncs under every sync policy, because the old replicas of a
// migrating bucket delete their copies after the new ones have confirmed the minimum ballot.
func (e *Engine) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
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
