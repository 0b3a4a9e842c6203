package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// A drained node stays a member for up to Config.DrainTimeout, because the memcached protocol cannot redirect its
// clients. It stays longer while it may have always-writable records to hand off. See docs/decisions/topology.md#jobs.

// drainCheckTimeout limits a poll's wait for the report of a drained node.
// A node that misses it counts as still draining.
const drainCheckTimeout = 5 * time.Second

// checkDraining reports whether the removal of drained nodes must wait. It must while a reachable
// node has clients, has not learned that it is drained, or has always-writable records to hand off.
// After Config.DrainTimeout, only a possible handoff delays the removal.
// A waiting node remains a member, so it follows the topology and forwards requests.
// Unreachable and slow (isSkipped) drained nodes are returned and are not waited for.
func (ctl *Controller) checkDraining(
	ctx context.Context, top *topology.Topology,
) (unreachable []kv.NodeID, mustWait bool) {
	drained := ctl.trackDrained(top)
	unreachable = slices.DeleteFunc(slices.Clone(drained), ctl.isUsable)
	timedOut := time.Since(ctl.drainedAt) >= ctl.cfg.DrainTimeout
	if timedOut && !top.MayHaveEventualRecords() {
		return unreachable, false
	}
	reachable := slices.DeleteFunc(slices.Clone(drained), func(id kv.NodeID) bool {
		return slices.Contains(unreachable, id)
	})
	return unreachable, slices.Contains(peer.FanOut(ctx, reachable, drainCheckTimeout, func(ctx context.Context, id kv.NodeID) bool {
		return ctl.cfg.Nodes.IsStillDraining(ctx, id, top.Epoch, timedOut)
	}), true)
}

// trackDrained returns the drained nodes once no bucket is migrating, and records since when. It
// runs on every node, so that a new leader does not restart the drain timeout.
func (ctl *Controller) trackDrained(top *topology.Topology) []kv.NodeID {
	drained := top.DrainedNodes()
	if len(drained) > 0 && top.CountMigrating() > 0 {
		drained = nil // the job is still migrating buckets
	}
	if !slices.Equal(drained, ctl.drained) {
		ctl.drained, ctl.drainedAt = drained, time.Now()
	}
	return drained
}
