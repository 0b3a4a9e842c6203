package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/core/topology"
)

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
