package controller

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// bucketSummary caches the facts that require a scan of all buckets in a topology.
type bucketSummary struct {
	top             *topology.Topology
	epoch           kv.Epoch
	migrating       int  // includes queued buckets
	pendingDeletes  bool // former replicas still have to delete their copies
	underReplicated bool
}

// summarizeBuckets returns the summary of top. A poll needs it several times, so it scans the buckets only
// if the topology has changed.
func (ctl *Controller) summarizeBuckets(top *topology.Topology) *bucketSummary {
	if ctl.summary.top != top || ctl.summary.epoch != top.Epoch {
		ctl.summary = bucketSummary{
			top:             top,
			epoch:           top.Epoch,
			migrating:       top.CountMigrating(),
			pendingDeletes:  top.HasPendingDeletes(),
			underReplicated: top.CountUnderReplicated() > 0,
		}
	}
	return &ctl.summary
}
