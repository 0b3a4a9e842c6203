package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// rereplicate starts a rebalance that restores replicas lost with former incarnations, if all nodes are
// reachable and fault tolerance improves. It also completes the placement after a job was cancelled
// automatically. It reports whether it started a job. A node starts a new, empty incarnation when it has
// lost its data.
func (ctl *Controller) rereplicate(ctx context.Context, top *topology.Topology) bool {
	c, loads, ok := ctl.planRereplication(ctx, top)
	if ok && !ctl.startAutoJob(ctx, top, c, loads) {
		ctl.rereplicateEpoch, ok = 0, false // retry on the next poll
	}
	return ok
}

// isAboutToAttach reports whether m is an empty node that will be attached automatically, which also restores the
// replicas. It is not if its job was cancelled for an outage that still lasts.
func (ctl *Controller) isAboutToAttach(top *topology.Topology, m topology.Node) bool {
	return m.State == topology.Recognised && !m.ManualAttach && ctl.jobAbandonedFor(top, m.ID) == nil
}

// mayHaveBuckets reports whether m is neither waiting to be attached, nor retired and only handing off its hints.
func mayHaveBuckets(top *topology.Topology, m topology.Node) bool {
	return m.State != topology.Recognised && !slices.Contains(top.HandoffPending(), m.ID)
}

// planRereplication returns the change for rereplicate, if one is needed and safe. It plans once per epoch. It
// waits while a node that has buckets is unreachable, or while an empty node is about to be attached.
func (ctl *Controller) planRereplication(
	ctx context.Context, top *topology.Topology,
) (c topology.Change, loads []topology.NodeLoad, ok bool) {
	if ctl.rereplicateEpoch == top.Epoch {
		return c, nil, false
	}
	if !ctl.summarizeBuckets(top).underReplicated && !wasLastJobAutoCancelled(top) {
		return c, nil, false
	}
	if j := lastJob(top); j != nil && j.Kind == topology.KindRebalance && isAutoJobCancelledByOperator(j) {
		return c, nil, false // an operator cancelled the last attempt
	}
	isAwaited := func(m topology.Node) bool {
		return ctl.isAboutToAttach(top, m) || (mayHaveBuckets(top, m) && !ctl.cfg.Nodes.IsReachable(m.ID))
	}
	if slices.ContainsFunc(top.Nodes, isAwaited) {
		return c, nil, false
	}
	if !ctl.rereplicateCooldown.isOver() {
		return c, nil, false
	}
	defer ctl.rereplicateCooldown.recordAttempt(time.Now())
	c.Kind = topology.KindRebalance
	loads = ctl.cfg.Nodes.FetchLoads(ctx, top)
	// A node that counts as reachable may still have failed to report its load.
	if slices.ContainsFunc(topology.UnreachableNodes(loads), func(id kv.NodeID) bool {
		m, _ := top.Node(id) // FetchLoads asks only the members of top
		return mayHaveBuckets(top, m)
	}) {
		return c, nil, false // retry on a later poll
	}
	ctl.rereplicateEpoch = top.Epoch
	c, plan, err := planWithoutFullNodes(top, c, loads)
	if err == nil && len(plan.NoSpace) > 0 {
		ctl.rereplicateEpoch = 0 // retry, because space may be freed
	}
	// A cancelled job may have left nodes without their share. Moving those replicas need not improve fault tolerance.
	completesPlacement := wasLastJobAutoCancelled(top) && plan.Tolerance.After >= plan.Tolerance.Before &&
		plan.Size.Replicas > 0
	better := plan.Tolerance.After > plan.Tolerance.Before || completesPlacement
	if err != nil || !better || plan.BlockedBuckets > 0 || len(plan.NoSpace) > 0 {
		return c, nil, false
	}
	return c, loads, true
}
