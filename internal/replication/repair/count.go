package repair

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/wait"
)

const (
	// restShare is how long is rested after counting for a while, and after a pass, as a
	// share of the time that took: who asks for keys meanwhile comes through.
	restShare = 4
	// countFor is that while. To rest after each bucket would take long on a machine on
	// which who wakes has to wait for a processor.
	countFor = 50 * time.Millisecond
)

// keepCounted counts the buckets of this node that have to be, beside the passes,
// until the context ends: what a node missed is not found before, so it does not wait
// for what is being repaired.
func (r *Repairer) keepCounted(ctx context.Context) {
	// Ahead of the first pass.
	if wait.Sleep(ctx, passEvery/7) != nil {
		return
	}
	tick := time.NewTicker(passEvery)
	defer tick.Stop()
	for {
		if !r.count(ctx) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// count goes through all buckets once. It reports false when the context has ended.
func (r *Repairer) count(ctx context.Context) bool {
	top := r.Topology()
	worked := time.Duration(0)
	for b := range top.Buckets {
		bucket := unkai.Bucket(b)
		if !slices.Contains(top.Route(bucket).Members, r.Self) || !r.Replica.NeedsRebuild(bucket) {
			continue
		}
		began := time.Now()
		err := r.Replica.RebuildTree(ctx, bucket)
		switch {
		case ctx.Err() != nil:
			return false
		case err != nil:
			r.Log.Debug("failed to rebuild a bucket's Merkle tree; retrying", "bucket", b, "err", err)
		}
		r.stats.counted.Add(1)
		if worked += time.Since(began); worked < countFor {
			continue
		}
		if wait.Sleep(ctx, worked/restShare) != nil {
			return false
		}
		worked = 0
	}
	return true
}
