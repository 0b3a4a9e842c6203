package render

import (
	"fmt"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// This file summarizes api.FaultTolerance for 'unkai status', 'unkai nodes' and 'unkai top'. A damaged node
// runs but cannot use its store. A corrupt node has some unreadable records. A bucket is a partition of the
// key space.

// Headline summarizes a cluster's health. A healthy cluster takes one line. Otherwise each problem
// gets a line, followed by the availability and the remaining fault tolerance.
func Headline(s *api.FaultTolerance, names Names) string {
	if IsHealthy(s) {
		return fmt.Sprintf("healthy: %s, %s", humanize.Plural(s.Nodes, "node"), formatTolerance(minToleratedFailures(s)))
	}
	var problems, damaged, corrupt []string
	for _, n := range s.Damaged {
		damaged = append(damaged, n.Node)
	}
	for _, n := range s.Corrupt {
		corrupt = append(corrupt, n.Node)
	}
	for _, group := range []struct {
		ids []string
		how string
	}{
		{s.DownNodes(), "down"},
		{damaged, "damaged"},
		{corrupt, "corrupt"},
		{s.Full, "full"},
		{s.Overloaded, "overloaded"},
		{s.Failing, "failing requests"},
		{s.ImpairedNodes(api.EffectDown), "not serving"},
		{s.ImpairedNodes(api.EffectAtRisk), "at risk"},
		{s.ImpairedNodes(api.EffectDegraded), "degraded"},
	} {
		if len(group.ids) > 0 {
			verb := "are"
			if len(group.ids) == 1 {
				verb = "is"
			}
			problems = append(problems, fmt.Sprintf("%d of %s %s %s: %s", len(group.ids), humanize.Plural(s.Nodes, "node"), verb, group.how, humanize.ShortList(names.LookupAll(group.ids))))
		}
	}
	for _, n := range s.Slow {
		problems = append(problems, fmt.Sprintf("node %s is slow (%s)", names.LookupAll([]string{n.Node})[0], humanize.Printable(n.Cause)))
	}
	if len(s.GatewayProblems) > 0 {
		problems = append(problems, "a gateway is overloaded or fails requests")
	}
	if s.UnderReplicated != nil {
		problems = append(problems, fmt.Sprintf("%d of %d buckets have lost a replica", s.UnderReplicated.Buckets, s.Buckets))
	}
	availability := "all keys are available; " + formatTolerance(minToleratedFailures(s))
	switch {
	case s.Unavailable > 0:
		availability = s.DescribeUnavailable()
	case minToleratedFailures(s) < 0:
		availability = "some keys are unavailable"
	case len(s.Failing)+len(s.Overloaded)+len(s.GatewayProblems) > 0:
		availability = "all keys have a quorum; " + formatTolerance(minToleratedFailures(s))
	case s.HasEventual: // The cluster can also have always-writable keys, which s.Unavailable does not cover
		availability = "all strong keys are available; " + formatTolerance(minToleratedFailures(s))
	}
	return strings.Join(append(problems, availability), "\n")
}

// minToleratedFailures returns the number of node failures that every namespace tolerates. It is
// negative if some keys are unavailable.
func minToleratedFailures(s *api.FaultTolerance) int {
	n := s.ToleratedFailures()
	for i := range s.Namespaces {
		n = min(n, s.Namespaces[i].Nodes)
	}
	return n
}

// IsHealthy reports whether all nodes serve well, are intact and have space, and all buckets are fully
// replicated and available.
func IsHealthy(s *api.FaultTolerance) bool {
	// ListProblems covers impaired, slow, overloaded and failing nodes. Unreachable includes the damaged ones.
	nodesAreHealthy := len(s.ListProblems()) == 0 && len(s.Unreachable) == 0 && len(s.Full) == 0 && len(s.Corrupt) == 0
	bucketsAreHealthy := s.UnderReplicated == nil && s.Unavailable == 0 && minToleratedFailures(s) >= 0
	return nodesAreHealthy && bucketsAreHealthy && len(s.GatewayProblems) == 0
}

func formatTolerance(n int) string { return "tolerates " + humanize.Plural(max(0, n), "node failure") }

// FaultToleranceOf returns the cluster's fault tolerance. If the list has none, it derives one from the
// list's totals and nodes.
func FaultToleranceOf(n *api.NodeList) *api.FaultTolerance {
	if n.FaultTolerance != nil {
		return n.FaultTolerance
	}
	s := &api.FaultTolerance{Unavailable: n.Unavailable, Buckets: n.Buckets, Nodes: len(n.Nodes)}
	s.Writes.Nodes, s.Reads.Nodes = n.ToleratedFailures, n.ToleratedFailures
	for i := range n.Nodes {
		if !n.Nodes[i].Alive {
			s.Unreachable = append(s.Unreachable, n.Nodes[i].ID)
		}
	}
	return s
}
