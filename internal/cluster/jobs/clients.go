package jobs

import (
	"fmt"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// The remaining clients of a drained node delay its removal for up to Config.DrainTimeout. This file describes that
// wait to the operator, in the plan and in the progress of the job.

// drainWaitReasons lists the drained nodes that remain members because they still have clients.
func (o *Operator) drainWaitReasons(top *topology.Topology) (out []string) {
	if j := top.Job; j.Outcome != topology.JobRunning || j.HasDeferred || top.CountMigrating() > 0 {
		return nil
	}
	for _, id := range top.DrainedNodes() {
		if c := o.cfg.Nodes.ClientCount(id); c > 0 && o.cfg.Nodes.IsReachable(id) {
			out = append(out, fmt.Sprintf("%s to disconnect from drained node %v (at most %.0f seconds)",
				humanize.Plural(c, "client"), id, o.cfg.DrainTimeout.Seconds()))
		}
	}
	return out
}

// clientWarnings returns a warning for each node that has clients and that p would remove.
func (o *Operator) clientWarnings(top *topology.View, p *topology.Plan, loads []topology.NodeLoad) (out []string) {
	for i, l := range loads {
		id := top.Nodes[i].ID
		if l.Clients == 0 || !isRemovedByPlan(p, id) {
			continue
		}
		verb := "are"
		if l.Clients == 1 {
			verb = "is"
		}
		out = append(out, fmt.Sprintf("%s %s connected to node %v; point clients at other nodes. Once drained, the node serves them for at most %.0f more seconds",
			humanize.Plural(l.Clients, "client"), verb, id, o.cfg.DrainTimeout.Seconds()))
	}
	return out
}

func isRemovedByPlan(p *topology.Plan, id kv.NodeID) bool {
	switch p.Kind {
	case topology.KindDetach:
		return slices.Contains(p.Change.Nodes, id)
	case topology.KindReplace:
		return p.Change.Nodes[0] == id
	}
	return false
}
