package repair

import (
	"context"
	"slices"
	"time"

	"unkai/internal/base/pace"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// Each replica keeps a Merkle tree of every bucket in memory, and repair compares those trees. A tree is missing
// after a crash, and a scan of the bucket builds it again. This file runs those scans in the background.

// rebuildBatchTime is how long trees are rebuilt between pauses. A pause after every bucket would be
// slow on a loaded machine, where each wake-up waits for a CPU.
const rebuildBatchTime = 50 * time.Millisecond

// pauseAfter returns the pause after a series of rebuilds or a pass. Both restore redundancy.
// They are therefore urgent, unless admission control (Gate) reports an overload.
func (r *Repairer) pauseAfter(worked time.Duration) time.Duration {
	return pace.Pacer{IsUrgent: !r.Gate.IsOverloaded()}.PauseAfter(worked)
}

// runTreeRebuilder rebuilds Merkle trees as needed until the context ends. Missed writes cannot be
// found without a tree, so it runs concurrently with the passes and does not wait for repairs.
func (r *Repairer) runTreeRebuilder(ctx context.Context) {
	// Start before the first pass.
	if wait.Sleep(ctx, passInterval/7) != nil {
		return
	}
	tick := time.NewTicker(passInterval)
	defer tick.Stop()
	for r.rebuildTrees(ctx) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// needsTree reports whether a bucket's Merkle tree is built in the background. A sole replica has
// nothing to compare, so migrations build its tree on demand. With namespaces it does
// need the scan, for the usage counters and to purge always-writable keys.
func needsTree(top *topology.View, route *topology.Route) bool {
	return len(route.Members) > 1 || top.HasNamespaces()
}

// needsRebuildFunc returns a predicate for the buckets to scan. Even a sole replica scans a store
// with corruption, to report the affected buckets.
func (r *Repairer) needsRebuildFunc(top *topology.View) func(kv.Bucket) bool {
	stats := r.Replica.StoreStats()
	isCorrupt := stats.MissingFiles > 0 || stats.Corrupt > 0
	return func(b kv.Bucket) bool {
		route := top.Route(b)
		return slices.Contains(route.Members, r.Self) &&
			(isCorrupt || needsTree(top, route)) && r.Replica.Trees.NeedsRebuild(b)
	}
}

// RebuildBacklog returns the number of buckets that are waiting to be scanned.
func (r *Repairer) RebuildBacklog() (n int64) {
	top := r.View()
	needsRebuild := r.needsRebuildFunc(top)
	for b := range top.Buckets {
		if needsRebuild(kv.Bucket(b)) {
			n++
		}
	}
	return n
}

// rebuildTrees rebuilds every local tree that needs it. It returns false if the context has ended.
func (r *Repairer) rebuildTrees(ctx context.Context) bool {
	top := r.View()
	needsRebuild := r.needsRebuildFunc(top)
	worked := time.Duration(0)
	for b := range top.Buckets {
		bucket := kv.Bucket(b)
		if !needsRebuild(bucket) {
			continue
		}
		start := time.Now()
		err := r.Replica.Trees.RebuildTree(ctx, bucket)
		r.Retries.Record(retries.TreeRebuild, b, err)
		switch {
		case ctx.Err() != nil:
			return false
		case err != nil:
			r.Log.Debug("failed to rebuild a bucket's Merkle tree; retrying", "bucket", b, "err", err)
		}
		worked += time.Since(start)
		if worked < rebuildBatchTime {
			continue
		}
		if wait.Sleep(ctx, r.pauseAfter(worked)) != nil {
			return false
		}
		worked = 0
	}
	return true
}
