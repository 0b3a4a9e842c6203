package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// already says that a change which cannot begin has been made, or that the running job
// makes it; "" when neither is so. Who asks again, or for what nodes that join do by
// themselves, has made no mistake.
func already(t *topology.Topology, c topology.Change) string {
	who := "node " + strings.Join(ids(c.Nodes), ", ")
	switch {
	case removed(t, c):
		return who + ": already removed; nothing to do"
	case c.GiveUpLost, t.Job != nil && t.Job.Outcome == topology.JobCancelled:
		return ""
	case c.Kind == topology.KindAttach && all(t, c, topology.Attached) && !making(t, c):
		return who + ": already attached; nothing to do"
	case !making(t, c):
		return ""
	case c.Kind == topology.KindAttach || c.Kind == topology.KindDetach:
		who += ": already being " + string(c.Kind) + "ed by job"
	default:
		who = "this change is already in progress as job"
	}
	return fmt.Sprintf("%s %d; run 'unkai jobs' to see its progress", who, t.Job.ID)
}

// removed reports whether a change takes nodes out that have left.
func removed(t *topology.Topology, c topology.Change) bool {
	return c.Kind == topology.KindDetach && len(c.Nodes) > 0 && !slices.ContainsFunc(c.Nodes, func(id unkai.NodeID) bool { return !slices.Contains(t.Removed, id) })
}

// all reports whether the nodes that a change is about, and there are some, are in a state.
func all(t *topology.Topology, c topology.Change, want topology.NodeState) bool {
	return len(c.Nodes) > 0 && !slices.ContainsFunc(c.Nodes, func(id unkai.NodeID) bool {
		m, ok := t.Node(id)
		return !ok || m.State != want
	})
}

// making reports whether the running job does what a change wants.
func making(t *topology.Topology, c topology.Change) bool {
	j := t.Job
	if j == nil || j.Outcome != topology.JobRunning {
		return false
	}
	ours := func(id unkai.NodeID) bool { return slices.Contains(j.Nodes, id) }
	switch c.Kind {
	case topology.KindAttach:
		return all(t, c, topology.Attached) && (j.Kind == c.Kind || j.Kind == topology.KindReplace) && slices.ContainsFunc(c.Nodes, ours)
	case topology.KindDetach:
		return all(t, c, topology.Leaving) && (j.Kind == c.Kind || j.Kind == topology.KindReplace) && slices.ContainsFunc(c.Nodes, ours)
	}
	return j.Kind == c.Kind && slices.Equal(j.Nodes, c.Nodes) && j.Weight == c.Weight && j.Replicas == c.Replicas && (j.Zone == nil) == (c.Zone == nil) && (c.Zone == nil || *j.Zone == *c.Zone)
}

// alreadyPlanned is the plan of what is so already, and why.
func alreadyPlanned(t *topology.Topology, c topology.Change, why string) api.Plan {
	out := api.Plan{
		Kind: string(c.Kind), Nodes: ids(c.Nodes), Epoch: uint32(t.Epoch), Throttle: t.Throttle, NoOpReason: why,
		Flows: []api.Flow{}, NodeChanges: []api.NodeChange{}, Warnings: []string{},
	}
	out.Quorum.Before.N, out.Quorum.Before.R, out.Quorum.Before.W = t.Quorum()
	out.Quorum.After = out.Quorum.Before
	return out
}

// alreadyBegun is the job that does what is so already, or one without an id when that is
// over.
func (o *Operator) alreadyBegun(t *topology.Topology, c topology.Change) api.Job {
	if making(t, c) {
		return o.describeJob(t, t.Job)
	}
	return api.Job{Kind: string(c.Kind), Nodes: ids(c.Nodes), State: api.JobDone, Progress: 1}
}
