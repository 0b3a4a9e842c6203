package jobs

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/topology"
)

// farewells tell for whose sake drained nodes are not removed yet.
func (o *Operator) farewells(top *topology.Topology) (out []string) {
	if j := top.Job; j.Outcome != topology.JobRunning || j.HasDeferred || top.CountMigrating() > 0 {
		return nil
	}
	for _, id := range top.DrainedNodes() {
		if c := o.cfg.Nodes.ClientCount(id); c > 0 && o.cfg.Nodes.IsReachable(id) {
			out = append(out, fmt.Sprintf("%s to disconnect from drained node %v (at most %.0f seconds)", clients(c), id, o.cfg.DrainTimeout.Seconds()))
		}
	}
	return out
}

// warnOfClients tells of the clients of nodes that a plan would have removed.
func (o *Operator) warnOfClients(top *topology.Topology, p *topology.Plan, asked []topology.NodeLoad) (out []string) {
	for i, l := range asked {
		id := top.Nodes[i].ID
		if l.Clients == 0 || !takesOut(p, id) {
			continue
		}
		are := "are"
		if l.Clients == 1 {
			are = "is"
		}
		out = append(out, fmt.Sprintf("%s %s connected to node %v; point clients at other nodes. Once drained, the node serves them for at most %.0f more seconds", clients(l.Clients), are, id, o.cfg.DrainTimeout.Seconds()))
	}
	return out
}

// takesOut reports whether a plan has a node removed.
func takesOut(p *topology.Plan, id unkai.NodeID) bool {
	return p.Kind == topology.KindDetach && slices.Contains(p.Change.Nodes, id) || p.Kind == topology.KindReplace && p.Change.Nodes[0] == id
}

func clients(n int64) string { return several(int(n), "client") }
