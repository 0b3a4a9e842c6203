package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// The scrubber (package replication/scrub) slowly reads all buckets, to find corruption before a client
// needs the record. This file holds the replica's part, which verifies one bucket. A suspect key is one whose
// record the scan found corrupt. CheckRecord reads it again under its lock, because a write may have
// replaced it since.

const (
	// VerifyChunkBytes is how much VerifyBucket reads between two pauses.
	VerifyChunkBytes = 256 << 10
	// maxScrubSuspects limits the corrupt keys that one scan collects for CheckRecord.
	// The scan copies each of them, and a failing disk can corrupt a whole bucket.
	// If there are more, VerifyBucket invalidates the Merkle tree, so that its rebuild finds them.
	maxScrubSuspects = 256
)

// VerifyCounters counts the records that VerifyBucket reads, the corrupt ones among them, and the
// buckets whose tree or usage counters it corrects.
type VerifyCounters struct{ Records, Corrupt, Mismatches atomic.Int64 }

// BucketCount returns the number of buckets in the cluster.
func (r *Local) BucketCount() int { return len(r.Trees.buckets) }

// VerifyBucket reads a bucket, marks its corrupt records, and checks its Merkle tree and usage
// counters. It calls pause with the size of each chunk, including the last, partial one.
// It also rebuilds a shallow tree, which has far fewer leaves than a rebuild would give it.
func (r *Local) VerifyBucket(
	ctx context.Context, b kv.Bucket, counters *VerifyCounters, pause func(bytes int) error,
) error {
	if !r.isMember(r.topology().Route(b)) {
		return nil
	}
	var suspects []hashedKey
	untracked, bytesRead := false, 0 // untracked means that a corrupt record is not in suspects
	check := r.Trees.beginTreeCheck(b)
	for e, err := range r.readRecords(b, ScanOptions{Purpose: ScanForScrub}) {
		counters.Records.Add(1)
		switch {
		case err == nil:
			check.addRecord(&e)
			r.Sweeps.AddRecord(b, e.Key, &e.Record) // Finds a flushed record whose scan a crash has canceled
		case errors.Is(err, store.ErrCorrupt):
			counters.Corrupt.Add(1)
			hash := r.topology().Space().Hash(e.Key)
			hasIntactKey := len(e.Key) > 0 && hash == e.Hash
			if hasIntactKey && len(suspects) < maxScrubSuspects {
				suspects = append(suspects, hashedKey{hash, slices.Clone(e.Key)})
			} else {
				untracked = true
			}
		default:
			return fmt.Errorf("scrub bucket %d: %w", b, err)
		}
		bytesRead += len(e.Key) + len(e.Record.Item.Value) + store.MaxRecordOverhead
		if bytesRead >= VerifyChunkBytes {
			bytesRead = 0
			if err := pause(VerifyChunkBytes); err != nil {
				return err
			}
		}
	}
	if err := pause(bytesRead); err != nil {
		return err
	}
	for _, n := range suspects {
		r.CheckRecord(b, n.hash, n.key)
	}
	switch {
	case untracked:
		// After a rebuild the tree differs from the other replicas' trees, so repair restores the
		// record.
		r.Trees.buckets[b].invalidate()
	case len(suspects) > 0: // Restoring them rebuilds the tree
	case !r.Trees.endTreeCheck(check):
		before := r.Trees.buckets[b].corrections.Load()
		err := r.Trees.RebuildTree(ctx, b)
		counters.Mismatches.Add(r.Trees.buckets[b].corrections.Load() - before) // The check may be a false alarm
		return err
	case r.Trees.TreeInfo(b).Shallow && len(r.topology().Route(b).Members) > 1:
		// Deepen the tree before an outage needs it, while the records are in the page cache.
		return r.Trees.RebuildTree(ctx, b)
	}
	return ctx.Err()
}

type hashedKey struct {
	hash uint64
	key  []byte
}
