package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// The controller waits after a join, so that one job attaches several nodes. The delay grows with
// their number, because a machine that starts hundreds of nodes is slow.
const (
	minAttachDelay     = 2 * time.Second
	attachDelayPerNode = 40 * time.Millisecond
)

// attachDelay returns how long to wait for another node, given how many have joined.
func attachDelay(joined int) time.Duration {
	return max(minAttachDelay, time.Duration(joined)*attachDelayPerNode)
}

// attachNewNodes starts a job that assigns buckets to new nodes, and reports whether it did. A node with --attach
// manual waits for an operator instead.
func (ctl *Controller) attachNewNodes(ctx context.Context, top *topology.Topology) bool {
	c, loads, ok := ctl.planAttach(ctx, top)
	return ok && ctl.startAutoJob(ctx, top, c, loads)
}

// planAttach returns the change that attaches new nodes, once the attach delay has passed and the
// change is safe. It also returns the nodes' loads, and false if nothing should be attached now.
func (ctl *Controller) planAttach(
	ctx context.Context, top *topology.Topology,
) (topology.Change, []topology.NodeLoad, bool) {
	now := time.Now()
	var ready []kv.NodeID
	latest := time.Time{}
	for _, m := range top.Nodes {
		if m.State != topology.Recognised || m.ManualAttach || !ctl.cfg.Nodes.IsReachable(m.ID) {
			delete(ctl.joinedAt, m.ID)
			continue
		}
		since, ok := ctl.joinedAt[m.ID]
		if !ok {
			since = now
			ctl.joinedAt[m.ID] = now
		}
		if since.After(latest) {
			latest = since
		}
		ready = append(ready, m.ID)
	}
	if len(ready) == 0 {
		ctl.attachBlocked = ""
		return topology.Change{}, nil, false
	}
	if now.Sub(latest) < attachDelay(len(ready)) {
		return topology.Change{}, nil, false
	}
	c := topology.Change{Kind: topology.KindAttach, Nodes: ready}
	// A plan examines every bucket, and later polls repeat a blocked one. The cooldown limits that work to a fifth
	// of the time.
	if !ctl.attachCooldown.isOver() {
		return c, nil, false
	}
	defer ctl.attachCooldown.recordAttempt(time.Now())
	c, loads, err := ctl.checkAttach(ctx, top, c)
	if err != nil {
		if ctl.attachBlocked != err.Error() {
			ctl.attachBlocked = err.Error()
			ctl.cfg.Log.Warn("cannot attach new nodes automatically yet", "node", ready[0].String(), "err", err,
				"hint", "run 'unkai plan attach NODE' to see what prevents it")
		}
		return c, nil, false
	}
	ctl.attachBlocked = ""
	return c, loads, true
}

// checkAttach returns an error if c is unsafe to start automatically, and otherwise c without full
// receivers. It is unsafe while an attached node is unreachable: some buckets would trade a live
// replica for the new node and lose their quorum if that failed too, as a crash-looping node does.
func (ctl *Controller) checkAttach(
	ctx context.Context, top *topology.Topology, c topology.Change,
) (topology.Change, []topology.NodeLoad, error) {
	for _, m := range top.AttachedNodes() {
		if !ctl.cfg.Nodes.IsReachable(m.ID) {
			return c, nil, fmt.Errorf("node %v is unreachable, and moving buckets off live replicas now would risk their quorum; restart, "+
				"detach or replace that node, or run 'unkai attach'", m.ID)
		}
	}
	loads := ctl.cfg.Nodes.FetchLoads(ctx, top)
	c, plan, err := planWithoutFullNodes(top, c, loads)
	switch {
	case err != nil:
		return c, nil, err
	case plan.BlockedBuckets > 0:
		return c, nil, fmt.Errorf("%d buckets cannot move until more of their new replicas are up", plan.BlockedBuckets)
	case len(plan.NoSpace) > 0:
		return c, nil, fmt.Errorf("node %v has too little free space for the data it would receive", plan.NoSpace[0])
	}
	return c, loads, nil
}

// planWithoutFullNodes plans c and excludes receivers that lack free space, as long as other nodes
// can take their buckets. It never excludes c.Nodes. One full node thus does not block the job.
//
// Each pass adds the receivers that lack space (plan.NoSpace) to the excluded ones (c.FullNodes), and plans again. If
// one of them cannot be avoided, the returned plan still lists it.
func planWithoutFullNodes(
	top *topology.Topology, c topology.Change, loads []topology.NodeLoad,
) (topology.Change, topology.Plan, error) {
	for {
		plan, err := top.Plan(c, loads)
		if err != nil || len(plan.NoSpace) == 0 || slices.ContainsFunc(plan.NoSpace, func(id kv.NodeID) bool {
			return slices.Contains(c.Nodes, id) || slices.Contains(c.FullNodes, id)
		}) {
			return c, plan, err
		}
		c.FullNodes = slices.Concat(c.FullNodes, plan.NoSpace)
	}
}
