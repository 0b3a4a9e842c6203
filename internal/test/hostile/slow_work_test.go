package hostile_test

import (
	"context"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/topologytest"
)

// This file holds the faults of always-writable keys that last long: a partition that outlasts a job, and background
// work that lags far behind the watermarks.

// task is a kind of background work.
type task int32

const (
	dropTask task = iota + 1
	handoffTask
	sweepTask
)

const slowFactor = 100

func (r *run) isSlow(t task) bool { return task(r.slowTask.Load()) == t }

// isDue reports whether a periodic task runs this time.
func (r *run) isDue(t task) bool { return !r.isSlow(t) || r.intN(slowFactor) == 0 }

// slowHints delays the drop of the key's bucket while dropTask is slow.
type slowHints struct{ *process }

func (h slowHints) HandOffCopy(b kv.Bucket, batch *replica.HintBatch) error {
	const usualStep = 40 * time.Millisecond
	for i := 0; i < slowFactor && h.run.isSlow(dropTask); i++ {
		if err := wait.Sleep(h.ctx, usualStep); err != nil {
			return err
		}
	}
	return h.eventual.HandOffCopy(b, batch)
}

func (h slowHints) AwaitBatches(ctx context.Context, epoch kv.Epoch) error {
	return h.eventual.AwaitBatches(ctx, epoch)
}

func (h slowHints) SyncHints() error { return h.eventual.SyncHints() }

// cutOffLeavingReplica partitions the replica that the migration replaces.
func (r *run) cutOffLeavingReplica() {
	route := r.migration.Route(r.bucket)
	for i, id := range route.Members {
		if !route.Write.Joining.Members.Has(i) {
			r.logf("node %d is cut off until the job has ended", id)
			r.cutOff.Store(uint64(id))
		}
	}
}

// awaitMigration waits until the key has moved, or gives up if the faults prevent that.
func (r *run) awaitMigration() {
	for range 100 {
		if top := r.newest.Load(); top != r.first && !top.Route(r.bucket).Migrating {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (r *run) reconnect() {
	r.cutOff.Store(0)
	for _, n := range r.nodes {
		n.learn(r.newest.Load())
	}
}

// members returns the nodes that have not been removed.
func (r *run) members() []*node {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool { return r.isCutOff(n.id) })
}

// runPurgeRounds gives the watermark the time to advance on a healthy network. A lazy node may lose power between
// any two rounds.
func (r *run) runPurgeRounds() {
	const roundTime = 300 * time.Millisecond
	for range 6 {
		for _, n := range r.nodes {
			p := n.process.Load()
			if r.isDue(handoffTask) {
				p.handOffHints()
			}
			if r.isDue(sweepTask) {
				r.sweepAt(p)
			}
			p.eventual.AdvanceWatermarks(p.ctx, p)
		}
		r.requestRepair()
		time.Sleep(roundTime)
		if r.intN(6) == 0 {
			r.cutPowerOfLazyNodes()
		}
	}
}

func (r *run) hasWatermark() bool {
	return slices.ContainsFunc(r.nodes, func(n *node) bool {
		return n.process.Load().disk.Watermark(r.bucket) != kv.Watermark{}
	})
}

// removeDrainedNode removes a detached node, unless it reports unsent writes. The node never returns.
func (r *run) removeDrainedNode() {
	top := r.newest.Load()
	next, ok := top.RemoveDrained()
	if !ok {
		return
	}
	drained := r.node(top.DrainedNodes()[0])
	if drained.process.Load().eventual.HasUnsentWrites() {
		return
	}
	r.logf("node %d is removed", drained.id)
	r.cutOff.Store(uint64(drained.id))
	r.newest.Store(topologytest.Seal(next, nil))
	for _, n := range r.nodes {
		n.learn(r.newest.Load())
	}
}

func (r *run) cutPowerOfLazyNodes() {
	for _, n := range r.members() {
		if n.isLazy {
			r.logf("node %d loses power", n.id)
			n.process.Load().restart(true /* losesPower */)
		}
	}
}
