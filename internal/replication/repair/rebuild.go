package repair

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/wait"
)

const (
	// After a batch of rebuilds or a pass, the goroutine sleeps for 1/pauseDivisor of the time that
	// it worked, which leaves CPU time for clients.
	pauseDivisor = 4
	// rebuildBatchTime is how long trees are rebuilt between pauses. A pause after every bucket
	// would be slow on a loaded machine, where each wake-up waits for a CPU.
	rebuildBatchTime = 50 * time.Millisecond
)

// runTreeRebuilder rebuilds Merkle trees as needed until the context ends. Missed writes cannot be
// found without a tree, so it runs concurrently with the passes and does not wait for repairs.
func (r *Repairer) runTreeRebuilder(ctx context.Context) {
	// Start before the first pass.
	if wait.Sleep(ctx, passInterval/7) != nil {
		return
	}
	tick := time.NewTicker(passInterval)
	defer tick.Stop()
	for {
		if !r.rebuildTrees(ctx) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// rebuildTrees rebuilds every local tree that needs it. It returns false if the context has ended.
func (r *Repairer) rebuildTrees(ctx context.Context) bool {
	top := r.Topology()
	worked := time.Duration(0)
	for b := range top.Buckets {
		bucket := unkai.Bucket(b)
		if !slices.Contains(top.Route(bucket).Members, r.Self) || !r.Replica.NeedsRebuild(bucket) {
			continue
		}
		start := time.Now()
		err := r.Replica.RebuildTree(ctx, bucket)
		switch {
		case ctx.Err() != nil:
			return false
		case err != nil:
			r.Log.Debug("failed to rebuild a bucket's Merkle tree; retrying", "bucket", b, "err", err)
		}
		if worked += time.Since(start); worked < rebuildBatchTime {
			continue
		}
		if wait.Sleep(ctx, worked/pauseDivisor) != nil {
			return false
		}
		worked = 0
	}
	return true
}
