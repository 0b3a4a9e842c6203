package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// With auto-replace on, the leader replaces a node that stays unreachable, with a job that copies its buckets to
// other nodes (replace.go). This file cancels that job if the node turns out to be running. A node's load
// report lists the members that it cannot reach, which reveals a node that only the leader cannot reach.

// returnCheckInterval is how often the leader checks whether any other node reaches a node that is
// being replaced. Each check requests the loads of the nodes, which is too costly for every poll.
const returnCheckInterval = time.Second

// cancelReplacement cancels an automatic replacement if the dead node has returned. It then returns
// true even if the commit fails, so that the caller does not advance the job.
func (ctl *Controller) cancelReplacement(ctx context.Context, top *topology.Topology) bool {
	id := top.AutoReplacedNode()
	if id == 0 || !ctl.hasReturned(ctx, top, id) {
		return false
	}
	unreachable := slices.DeleteFunc(top.NodeIDs(), ctl.cfg.Nodes.IsReachable)
	next, err := top.CancelAutoReplace(unreachable...)
	if err != nil {
		return false // the job can no longer be undone
	}
	if ctl.commit(ctx, top, "cancel a job", next) {
		ctl.cfg.Log.Warn("cancelled an automatic replacement because the node is up again",
			"job", top.Job.ID, "kind", string(top.Job.Kind), "node", id.String(),
			"buckets_moved", top.Job.Migrated.Buckets)
	}
	return true
}

// hasReturned reports whether a node is serving again, or only other nodes reach it. A node that is
// still starting has not returned, because its disk may have failed.
// A reachable node that jobs skip because it is slow (isSkipped) counts as returned.
func (ctl *Controller) hasReturned(ctx context.Context, top *topology.Topology, id kv.NodeID) bool {
	if ctl.cfg.Nodes.IsReachable(id) {
		return ctl.cfg.Nodes.InServiceFunc(top)(id) || ctl.isSkipped(id)
	}
	if time.Since(ctl.lastReturnCheck) < returnCheckInterval {
		return false
	}
	loads := ctl.cfg.Nodes.FetchLoads(ctx, top)
	ctl.lastReturnCheck = time.Now()
	return ctl.findWitness(top, loads, id) != 0
}

// findWitness returns a node other than this one that reaches node id, or 0. A node that responds
// reaches itself.
func (ctl *Controller) findWitness(top *topology.Topology, loads []topology.NodeLoad, id kv.NodeID) kv.NodeID {
	for i, l := range loads {
		if witness := top.Nodes[i].ID; l.Alive && witness != ctl.cfg.Self && !slices.Contains(l.Unreachable, id) {
			return witness
		}
	}
	return 0
}
