package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file tracks for how long each member has been unreachable. Automatic replacements and cancellations depend
// on those times. It also keeps the set of managers complete.

// managerTimeout is how long a manager may be unreachable before another node replaces it. It is much
// longer than a restart takes.
const managerTimeout = 5 * time.Minute

// progressTimeout limits a poll's wait for nodes that do not respond. One stalled node can delay the whole poll by
// this long.
const progressTimeout = time.Second

// maxPollPause is the longest time from the end of one poll to the start of the next after which observations
// remain valid. A longer one means that this node may have stalled.
const maxPollPause = 4*pollInterval + progressTimeout

// trackLiveness records since when each node has been unreachable. It runs on every node, so that a
// new leader starts with current data.
func (ctl *Controller) trackLiveness(top *topology.Topology) {
	now := time.Now()
	if now.Sub(ctl.lastPoll) > maxPollPause {
		clear(ctl.unreachableSince)
		clear(ctl.joinedAt) // When each unattached node became reachable
		ctl.drained = nil   // Makes trackDrained restart the drain timeout
	}
	ctl.lastPoll = now
	ctl.resetAfterOperatorCancel(top)
	ctl.trackDrained(top)
	for _, m := range top.Nodes {
		if ctl.cfg.Nodes.IsReachable(m.ID) {
			delete(ctl.unreachableSince, m.ID)
		} else if _, ok := ctl.unreachableSince[m.ID]; !ok {
			ctl.unreachableSince[m.ID] = now
		}
	}
	for id := range ctl.unreachableSince {
		if _, ok := top.Node(id); !ok {
			delete(ctl.unreachableSince, id)
		}
	}
}

// resetAfterOperatorCancel restarts the auto-replace delay for the nodes of an automatic job that
// an operator cancelled. Otherwise the same job would start again immediately.
func (ctl *Controller) resetAfterOperatorCancel(top *topology.Topology) {
	j := lastJob(top)
	if j == nil || j.ID == ctl.lastEndedJobID {
		return
	}
	ctl.lastEndedJobID = j.ID
	if isAutoJobCancelledByOperator(j) {
		for _, id := range j.Nodes {
			delete(ctl.unreachableSince, id)
		}
	}
}

func isAutoJobCancelledByOperator(j *topology.Job) bool {
	return j.Auto && j.Outcome == topology.JobCancelled && !j.IsAutoCancelled()
}

// lastJob returns the job that ended most recently, or nil.
func lastJob(top *topology.Topology) *topology.Job {
	if len(top.JobHistory) == 0 {
		return nil
	}
	return &top.JobHistory[len(top.JobHistory)-1]
}

// unreachableFor returns the members that have been unreachable for longer than d.
func (ctl *Controller) unreachableFor(top *topology.Topology, d time.Duration) (ids []kv.NodeID) {
	for _, m := range top.Nodes {
		if since, ok := ctl.unreachableSince[m.ID]; ok && time.Since(since) > d {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// replaceManagers elects new managers in place of those unreachable for managerTimeout. It waits
// until a majority of the new managers is in service, because only they could undo the election.
// ElectManagers takes the nodes to avoid, and returns a new topology without committing it.
func (ctl *Controller) replaceManagers(ctx context.Context, top *topology.Topology) {
	unreachable := ctl.unreachableFor(top, managerTimeout)
	if len(unreachable) == 0 {
		return
	}
	next := top.ElectManagers(unreachable...)
	down := slices.DeleteFunc(slices.Clone(next.Managers), ctl.cfg.Nodes.InServiceFunc(top))
	if slices.Equal(next.Managers, top.Managers) || 2*len(down) >= len(next.Managers) {
		return
	}
	ctl.commit(ctx, top, "replace managers", next)
}

// addMissingManagers elects the managers that an earlier change left out because too many nodes
// were down. All managers must be in service: a node that is only reachable may be unable to vote.
func (ctl *Controller) addMissingManagers(ctx context.Context, top *topology.Topology) {
	if !top.HasTooFewManagers() {
		return
	}
	down := slices.DeleteFunc(top.NodeIDs(), ctl.cfg.Nodes.InServiceFunc(top))
	isDown := func(id kv.NodeID) bool { return slices.Contains(down, id) }
	next := top.ElectManagers(down...)
	if next.HasTooFewManagers() || slices.ContainsFunc(slices.Concat(top.Managers, next.Managers), isDown) {
		return
	}
	ctl.commit(ctx, top, "add managers", next)
}

// isSkipped reports whether jobs treat a slow node as down. Slowness never starts a replacement.
func (ctl *Controller) isSkipped(id kv.NodeID) bool {
	return ctl.cfg.Peers.Load().CanSkip(id)
}

// isUsable reports whether jobs wait for a node.
func (ctl *Controller) isUsable(id kv.NodeID) bool {
	return ctl.cfg.Nodes.IsReachable(id) && !ctl.isSkipped(id)
}
