package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// cancelStalledJob cancels an automatic job that has waited too long for an unreachable node, and reports whether
// it did. The job blocks all others, and no operator may be watching. The topology calls such a cancellation
// abandoning the job.
func (ctl *Controller) cancelStalledJob(ctx context.Context, top *topology.Topology) bool {
	overdue := ctl.overdueNodes(top)
	if len(overdue) == 0 || 2*ctl.countReachableManagers(top) <= len(top.Managers) {
		return false
	}
	unreachable := slices.DeleteFunc(top.NodeIDs(), ctl.cfg.Nodes.IsReachable)
	next, err := top.AbandonJob(overdue, unreachable...)
	if err != nil {
		return false // the job cannot be cancelled and keeps waiting
	}
	committed := ctl.commit(ctx, top, "cancel a job", next)
	if committed {
		ctl.cfg.Log.Warn("cancelled an automatic job because nodes stayed unreachable",
			"job", top.Job.ID, "kind", string(top.Job.Kind), "nodes", api.FormatNodeIDs(overdue),
			"silent_for", time.Since(ctl.unreachableSince[overdue[0]]).Round(time.Second),
			"hint", "the nodes receive their buckets when they return; run 'unkai detach' for any that will not")
	}
	return committed
}

// overdueNodes returns the nodes that an automatic job needs and that have been unreachable for the
// auto-cancel timeout. A paused job is left to the operator.
func (ctl *Controller) overdueNodes(top *topology.Topology) []kv.NodeID {
	j := top.Job
	if j == nil || !j.Auto || j.Paused {
		return nil
	}
	down := ctl.unreachableFor(top, time.Duration(top.AutoCancelTimeout())*time.Millisecond)
	if len(down) == 0 {
		return nil
	}
	// The job waits for the nodes that are to receive buckets. This is unrelated to the awaited nodes of a restore.
	awaited := top.AwaitedNodes()
	return slices.DeleteFunc(down, func(id kv.NodeID) bool { return !slices.Contains(awaited, id) })
}

// jobAbandonedFor returns the job that was cancelled because node id was unreachable, if this
// controller has seen the node unreachable ever since. Otherwise it returns nil. Such a node was up
// when the job started, and it is either empty or handled as a failure of its own.
// If the node is empty, it blocks neither the replacement of a dead node nor re-replication.
func (ctl *Controller) jobAbandonedFor(top *topology.Topology, id kv.NodeID) *topology.Job {
	j, since := top.AbandonedJob(id), ctl.unreachableSince[id]
	// The subtraction converts since to Unix milliseconds. An outage that began after the job had ended is a new one.
	if j == nil || since.IsZero() || ctl.cfg.Now()-time.Since(since).Milliseconds() > j.EndedAt {
		return nil
	}
	return j
}

// wasLastJobAutoCancelled reports whether the last job was cancelled automatically. Healthy nodes
// may then also lack some of their buckets.
func wasLastJobAutoCancelled(top *topology.Topology) bool {
	j := lastJob(top)
	return j != nil && j.IsAutoCancelled()
}
