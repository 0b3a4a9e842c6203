package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/topology"
)

const forceHint = "use --force to proceed anyway"

// checkForceRequired rejects a change that is probably a mistake, unless req.Force is set. Such a change
// leaves keys with too few replicas, would stall, or needs more space than a node has. StartJob calls it
// with the topology on which the job would start.
func checkForceRequired(t *topology.Topology, c topology.Change, req api.JobRequest, loads []topology.NodeLoad) error {
	p, err := t.Plan(c, loads)
	if err != nil {
		return classifyJobError(&t.JobTable, err)
	}
	reasons := blockingWarnings(&t.View, &p, loads)
	if req.Epoch == 0 && len(p.NoSpace) > 0 { // without an epoch, the operator has not reviewed a plan
		reasons = append(reasons, fmt.Sprintf("node %v has too little free space for the data it would receive; %s",
			p.NoSpace[0], forceHint))
	}
	if req.Force || len(reasons) == 0 {
		return nil
	}
	return errcode.New(errcode.Conflict, strings.Join(reasons, "\n"))
}

// blockingWarnings returns the reasons why p runs only with --force.
func blockingWarnings(top *topology.View, p *topology.Plan, loads []topology.NodeLoad) []string {
	out := []string{}
	if p.Shortfall.Buckets > 0 {
		out = append(out, p.DescribeShortfall()+"; "+suggestAlternative(top, p, loads)+forceHint)
	}
	if p.BlockedBuckets > 0 {
		out = append(out, fmt.Sprintf(
			"%d available buckets cannot move until more of their new replicas are up, so the job would stall; %s",
			p.BlockedBuckets, forceHint))
	}
	return out
}

// suggestAlternative suggests how to detach nodes without reducing the number of replicas.
func suggestAlternative(top *topology.View, p *topology.Plan, loads []topology.NodeLoad) string {
	if p.Kind != topology.KindDetach {
		return ""
	}
	for _, m := range top.Nodes {
		alive := slices.ContainsFunc(loads, func(l topology.NodeLoad) bool { return l.Node == m.ID && l.Alive })
		if m.State != topology.Recognised || !alive || slices.Contains(p.Change.Nodes, m.ID) {
			continue
		}
		if len(p.Change.Nodes) == 1 {
			return fmt.Sprintf("run 'unkai replace %v %v' to replace it with an empty node, or ",
				p.Change.Nodes[0], m.ID)
		}
		return fmt.Sprintf("first attach the empty node with 'unkai attach %v', or ", m.ID)
	}
	return "first start another node with --join, or "
}
