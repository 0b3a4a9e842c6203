package jobs

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// allTheSame is how to have what somebody may not have meant.
const allTheSame = "use --force to proceed anyway"

// objection is the error of a change that nobody can have meant.
type objection struct{ error }

// Is says that it is an api.ErrConflict: as the cluster is, it is not done.
func (objection) Is(target error) bool { return target == api.ErrConflict }

// unmeant refuses what nobody can have meant, unless they say that they did.
func unmeant(t *topology.Topology, c topology.Change, w api.JobRequest, loads []topology.NodeLoad) error {
	p, err := t.Plan(c, loads)
	if err != nil {
		return refusal(t, err)
	}
	why := objections(t, &p, loads)
	if w.Epoch == 0 && len(p.NoSpace) > 0 { // nobody has looked at the plan
		why = append(why, fmt.Sprintf("node %v has too little free space for the data it would receive; %s", p.NoSpace[0], allTheSame))
	}
	if w.Force || len(why) == 0 {
		return nil
	}
	return objection{errors.New(strings.Join(why, "\n"))}
}

// objections are why a plan is not carried out unless somebody says that they want just
// that: it costs what nobody can have meant to lose.
func objections(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) []string {
	out := []string{}
	if p.Shortfall.Buckets > 0 {
		out = append(out, p.DescribeShortfall()+"; "+instead(top, p, loads)+allTheSame)
	}
	if p.BlockedBuckets > 0 {
		out = append(out, fmt.Sprintf("%d available buckets cannot move until more of their new replicas are up, so the job would stall; %s", p.BlockedBuckets, allTheSame))
	}
	return out
}

// instead is what takes nodes out and leaves as many replicas.
func instead(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) string {
	if p.Kind != topology.KindDetach {
		return ""
	}
	for _, m := range top.Nodes {
		here := slices.ContainsFunc(loads, func(l topology.NodeLoad) bool { return l.Node == m.ID && l.Alive })
		if m.State != topology.Recognised || !here || slices.Contains(p.Change.Nodes, m.ID) {
			continue
		}
		if len(p.Change.Nodes) == 1 {
			return fmt.Sprintf("run 'unkai replace %v %v' to replace it with an empty node, or ", p.Change.Nodes[0], m.ID)
		}
		return fmt.Sprintf("first attach the empty node with 'unkai attach %v', or ", m.ID)
	}
	return "first start another node with --join, or "
}

// several is a number of things that have a plural in s.
func several(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
