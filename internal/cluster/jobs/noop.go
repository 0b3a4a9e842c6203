package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file makes job requests idempotent. A request has no effect if the topology rejects it because it is already
// applied, or accepts it without changing anything. A request that gives up lost data (GiveUpLost) asks for more than
// the running job may do, so it never counts as in progress.

// describeNoOp returns a message if c is valid but would move no bucket and change no node.
// Otherwise it returns "".
// It finds out by computing the topology that would start the job, without committing it. A job with
// HasDeferred moves buckets later, so it is not a no-op.
func describeNoOp(t *topology.Topology, c topology.Change, loads []topology.NodeLoad) string {
	if c.Kind != topology.KindWeigh && c.Kind != topology.KindRebalance && c.Kind != topology.KindReplicas {
		return ""
	}
	next, err := t.StartJob(c, nil /* size */, 0 /* now */, topology.UnreachableNodes(loads)...)
	if err != nil {
		return ""
	}
	movesBuckets := next.Job.HasDeferred || next.CountMigrating() > 0
	changesSettings := next.N != t.N || !slices.Equal(next.Nodes, t.Nodes)
	if movesBuckets || changesSettings {
		return ""
	}
	for b := range t.ReplicaSets {
		if !slices.Equal(t.ReplicaSets[b].Replicas, next.ReplicaSets[b].Replicas) {
			return ""
		}
	}
	lost := t.CountLost()
	switch subject := "node " + strings.Join(api.FormatNodeIDs(c.Nodes), ", "); {
	case c.Kind == topology.KindRebalance && lost > 0:
		return fmt.Sprintf(
			"%d buckets have permanently lost their quorum and cannot move; 'unkai rebalance --give-up-lost' "+
				"makes them available with the remaining data. All other buckets are already balanced", lost)
	case c.Kind == topology.KindRebalance:
		return "the cluster is already balanced; nothing to do"
	case c.Kind == topology.KindReplicas:
		return fmt.Sprintf("the cluster is already set to %s per key; nothing to do",
			humanize.Plural(c.Replicas, "replica"))
	case c.Zone != nil:
		return fmt.Sprintf("%s: already in zone %q; nothing to do", subject, *c.Zone)
	default:
		return fmt.Sprintf("%s: already has weight %d; nothing to do", subject, c.Weight)
	}
}

// describeAlreadyApplied returns a message if a change that cannot start is already applied or in
// progress, and "" otherwise. Repeating a request, or requesting an attach that happened
// automatically, is not an error.
func describeAlreadyApplied(t *topology.Topology, c topology.Change) string {
	subject := "node " + strings.Join(api.FormatNodeIDs(c.Nodes), ", ")
	switch {
	case isAlreadyRemoved(&t.View, c):
		return subject + ": already removed; nothing to do"
	// A job records DiskLost as GiveUpLost, so a job without that flag does not satisfy a DiskLost request.
	case c.GiveUpLost,
		c.DiskLost && t.Job != nil && !t.Job.GiveUpLost,
		t.Job != nil && t.Job.Outcome == topology.JobCancelled:
		return ""
	case c.Kind == topology.KindAttach && areAllInState(&t.View, c, topology.Attached) && !isInProgress(t, c):
		return subject + ": already attached; nothing to do"
	case !isInProgress(t, c):
		return ""
	case c.Kind == topology.KindAttach || c.Kind == topology.KindDetach:
		subject += ": already being " + string(c.Kind) + "ed by job"
	default:
		subject = "this change is already in progress as job"
	}
	return fmt.Sprintf("%s %d; run 'unkai jobs' to see its progress", subject, t.Job.ID)
}

// isAlreadyRemoved reports whether c detaches only nodes that were already removed.
func isAlreadyRemoved(t *topology.View, c topology.Change) bool {
	isNotRemoved := func(id kv.NodeID) bool { return !slices.Contains(t.Removed, id) }
	return c.Kind == topology.KindDetach && len(c.Nodes) > 0 && !slices.ContainsFunc(c.Nodes, isNotRemoved)
}

// areAllInState reports whether c lists at least one node and all of them are in state want.
func areAllInState(t *topology.View, c topology.Change, want topology.NodeState) bool {
	return len(c.Nodes) > 0 && !slices.ContainsFunc(c.Nodes, func(id kv.NodeID) bool {
		m, ok := t.Node(id)
		return !ok || m.State != want
	})
}

// isInProgress reports whether the running job carries out c.
func isInProgress(t *topology.Topology, c topology.Change) bool {
	j := t.Job
	if j == nil || j.Outcome != topology.JobRunning {
		return false
	}
	isInJob := func(id kv.NodeID) bool { return slices.Contains(j.Nodes, id) }
	switch c.Kind {
	case topology.KindAttach:
		return areAllInState(&t.View, c, topology.Attached) && (j.Kind == c.Kind || j.Kind == topology.KindReplace) &&
			slices.ContainsFunc(c.Nodes, isInJob)
	case topology.KindDetach:
		return areAllInState(&t.View, c, topology.Leaving) && (j.Kind == c.Kind || j.Kind == topology.KindReplace) &&
			slices.ContainsFunc(c.Nodes, isInJob)
	}
	hasSameZone := (j.Zone == nil) == (c.Zone == nil) && (c.Zone == nil || *j.Zone == *c.Zone)
	hasSameValues := j.Weight == c.Weight && j.Replicas == c.Replicas && hasSameZone
	return j.Kind == c.Kind && slices.Equal(j.Nodes, c.Nodes) && hasSameValues
}

func newNoOpPlan(t *topology.Topology, c topology.Change, reason string) api.Plan {
	out := api.Plan{
		Kind:        string(c.Kind),
		Nodes:       api.FormatNodeIDs(c.Nodes),
		Epoch:       uint32(t.Epoch),
		Throttle:    t.Throttle,
		NoOpReason:  reason,
		Flows:       []api.Flow{},
		NodeChanges: []api.NodeChange{},
		Warnings:    []string{},
	}
	out.Quorum.Before.N, out.Quorum.Before.R, out.Quorum.Before.W = t.Quorum()
	out.Quorum.After = out.Quorum.Before
	return out
}

// describeNoOpJob describes the running job if it carries out c, and otherwise a finished job
// without an ID.
func (o *Operator) describeNoOpJob(t *topology.Topology, c topology.Change) api.Job {
	if isInProgress(t, c) {
		return o.describeJob(t, t.Job)
	}
	return api.Job{Kind: string(c.Kind), Nodes: api.FormatNodeIDs(c.Nodes), State: api.JobDone, Progress: 1}
}
