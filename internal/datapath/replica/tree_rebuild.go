package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// errRebuildAborted means that the tree was invalidated during the rebuild.
var errRebuildAborted = errors.New("the bucket was dropped during the scan")

const purgePollInterval = time.Millisecond

// RebuildTree rebuilds a bucket's Merkle tree from a snapshot while writes continue. It does
// nothing if a rebuild is already running.
func (r *Local) RebuildTree(ctx context.Context, b unkai.Bucket) error {
	return r.RebuildTreeToDepth(ctx, b, 0)
}

// RebuildTreeToDepth is like RebuildTree, but gives the tree at least minDepth levels.
func (r *Local) RebuildTreeToDepth(ctx context.Context, b unkai.Bucket, minDepth int) error {
	t := &r.trees[b]
	if minDepth > 0 && t.deepenIfEmpty(r.bucketBits(), minDepth) {
		return nil
	}
	depth := r.estimateDepth()
	if !t.rebuilding.CompareAndSwap(false, true) {
		return nil
	}
	defer t.rebuilding.Store(false)
	t.mu.Lock()
	generation := t.generation
	if t.built {
		depth = t.digests.TargetDepth()
	}
	t.mu.Unlock()
	depth = max(depth, minDepth)
	snapshot, changed, err := r.takeSnapshot(ctx, t, b, depth)
	if err == nil {
		err = r.buildFromSnapshot(ctx, snapshot, changed, generation, t, depth)
	}
	if err != nil {
		t.mu.Lock()
		t.afterSnapshot = nil
		t.updateTracking()
		t.mu.Unlock()
		return fmt.Errorf("rebuild the Merkle tree of bucket %d: %w", b, err)
	}
	return nil
}

// takeSnapshot returns a snapshot of a bucket and the latest versions of the keys that changed
// while it was taken. Later changes accumulate in t.afterSnapshot.
func (r *Local) takeSnapshot(ctx context.Context, t *tree, b unkai.Bucket, depth int) (store.Snapshot, map[string]keyVersion, error) {
	if err := t.beginSnapshot(ctx); err != nil {
		return nil, nil, err
	}
	s, err := r.engine.Snapshot(b)
	r.WaitForInFlight() // Every write in the snapshot has now been reported to the tree
	t.mu.Lock()
	defer t.mu.Unlock()
	changed := t.duringSnapshot
	t.duringSnapshot, t.afterSnapshot, t.blockPurges = nil, merkle.New(r.bucketBits(), depth), false
	return s, changed, err
}

// beginSnapshot blocks new purges, waits for running ones, and starts recording changes in
// t.duringSnapshot.
func (t *tree) beginSnapshot(ctx context.Context) error {
	for {
		t.mu.Lock()
		t.blockPurges = true
		if t.activePurges == 0 {
			t.duringSnapshot, t.tracking = map[string]keyVersion{}, true
		}
		ready := t.duringSnapshot != nil
		t.mu.Unlock()
		if ready {
			return nil
		}
		if wait.Sleep(ctx, purgePollInterval) != nil {
			t.mu.Lock()
			t.blockPurges = false
			t.mu.Unlock()
			return ctx.Err()
		}
	}
}

// buildFromSnapshot builds t from s and closes s. The versions in changed override those in s.
func (r *Local) buildFromSnapshot(ctx context.Context, s store.Snapshot, changed map[string]keyVersion, generation int, t *tree, depth int) (err error) {
	defer func() { err = errors.Join(err, s.Close()) }()
	rebuilt := merkle.New(r.bucketBits(), depth)
	n, skippedCorrupt := 0, false
	for e, err := range s.All() {
		if n++; n%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, store.ErrCorrupt) {
			skippedCorrupt = true // Repair will find the record missing on this replica
			continue
		}
		if err != nil {
			return err
		}
		if _, ok := changed[string(e.Key)]; !ok {
			rebuilt.Update(e.Hash, 0, RecordVersion(&e.Record))
		}
	}
	for _, o := range changed {
		rebuilt.Update(o.hash, 0, o.ballot)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if generation != t.generation || t.afterSnapshot == nil {
		return errRebuildAborted
	}
	rebuilt.Merge(t.afterSnapshot)
	t.digests, t.built, t.afterSnapshot, t.skippedCorrupt = *rebuilt, true, nil, skippedCorrupt
	t.updateTracking()
	return nil
}

// estimateDepth returns the tree depth for an average bucket of this node.
func (r *Local) estimateDepth() int {
	s := r.engine.Stats()
	localBuckets := int64(0)
	top := r.topology()
	for b := range top.Buckets {
		if r.isMember(top.Route(unkai.Bucket(b))) {
			localBuckets++
		}
	}
	return merkle.DepthFor((s.Items + s.Tombstones) / max(localBuckets, 1))
}
