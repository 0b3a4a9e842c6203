package verdict

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
)

// This file has the findings that a node derives from its view of the cluster, without sending a request.

// ListClusterFindings returns the findings about the cluster and its members.
func ListClusterFindings(s *api.Status) (out []api.Finding) {
	if s.FaultTolerance != nil {
		out = ListFaults(s.FaultTolerance)
	} else {
		out = slices.Clone(s.NodeHealth.Findings)
	}
	if l := s.DataLoss; l != nil {
		out = append(out, finding.DataLoss.About(api.WholeCluster,
			"a recovery left %s, which may lack writes, and %s",
			humanize.Plural(len(l.Suspect), "suspect bucket"), humanize.Plural(len(l.Lost), "lost bucket")))
	}
	for _, l := range s.HintLoss {
		const fact = "it may have lost hints (writes to always-writable keys): %s"
		out = append(out, finding.HintsLost.About(api.NodeSubject(l.Node), fact, l.Reason))
	}
	for _, f := range s.Forecasts {
		out = append(out, finding.ChangePending.About(api.WholeCluster, "node %s %s", f.Node, f.Describe()))
	}
	return out
}

// ListFaults returns the findings about the nodes and the buckets.
func ListFaults(ft *api.FaultTolerance) []api.Finding {
	return slices.Concat(listNodeFaults(ft), ft.Findings, listBucketFaults(ft))
}

func listNodeFaults(ft *api.FaultTolerance) (out []api.Finding) {
	for _, id := range ft.DownNodes() {
		out = append(out, finding.NodeDown.About(api.NodeSubject(id), "it does not serve").AsBrief())
	}
	for _, n := range ft.Damaged {
		out = append(out, finding.StoreDamaged.About(api.NodeSubject(n.Node), "%s", n.Reason))
	}
	for _, n := range ft.Corrupt {
		out = append(out, finding.RecordsCorrupt.About(api.NodeSubject(n.Node), "%s", n.Describe()))
	}
	for _, id := range ft.Full {
		out = append(out, finding.StoreFull.About(api.NodeSubject(id), storeFullFact))
	}
	return out
}

const storeFullFact = "it rejects writes that need more space, but serves reads and deletes"

// ListLoadFindings returns the findings of a health monitor. Those about overload, failures and namespaces are brief,
// because only the affected node has the details.
func ListLoadFindings(nodes []slowness.Finding) (out []api.Finding) {
	for _, n := range nodes {
		node := api.NodeSubject(n.Node.String())
		if n.IsSlow() {
			out = append(out, NewSlowFinding(n.Verdict).WithSubject(node))
		}
		if n.Overloaded {
			out = append(out, finding.Overloaded.About(node, "it gets more requests than it can serve").AsBrief())
		}
		if n.Failing {
			out = append(out, finding.RequestsFailing.About(node, "requests of its clients fail").AsBrief())
		}
	}
	if slices.ContainsFunc(nodes, func(n slowness.Finding) bool { return n.NamespaceFull }) {
		const fact = "a namespace rejects writes at its --max-bytes, and 'unkai status' names it"
		out = append(out, finding.NamespaceFull.About(api.WholeCluster, fact).AsBrief())
	}
	return out
}

// slowCauses holds the symptom and the remedy for each cause of slowness.
var slowCauses = map[string]struct{ symptom, remedy string }{
	"disk": {"its disk is slow", "check the device and other load on it"},
	"cpu":  {"it lacks CPU time", "check its CPU limit and other load on its host"},
	"link": {"its link is slow or drops packets", "check the network and the MTU"},
}

// NewSlowFinding returns the symptom of a slow node, and what to check. Requests avoid such a node, so nothing shows
// that it could carry a quorum, and it counts as at risk. A stalled one counts as down.
func NewSlowFinding(v slowness.Verdict) api.Finding {
	cause := slowCauses[v.Cause.String()]
	f := finding.NodeSlow.New("%s", cause.symptom).WithRemedy(cause.remedy)
	f.Task, f.Effect = v.Cause.String(), api.EffectAtRisk
	if v.Stalled {
		f.Fact, f.Effect = "it cannot acknowledge writes, because "+f.Fact, api.EffectDown
	}
	return f
}

func listBucketFaults(ft *api.FaultTolerance) (out []api.Finding) {
	add := func(kind *finding.Kind, format string, args ...any) {
		out = append(out, kind.About(api.WholeCluster, format, args...))
	}
	if fact := describeMissingQuorums(ft); fact != "" {
		add(finding.NoQuorum, "%s", fact)
	}
	if ft.Unavailable == 0 && ft.LacksSpace() {
		add(finding.NoSpace, "%s", ft.DescribeLackOfSpace())
	}
	if m := &ft.Managers; m.Spare < 0 && len(ft.DownNodes()) > 0 {
		const fact = "%d of %d managers are available, so the topology cannot change"
		add(finding.NoMajority, fact, m.Alive, len(m.Nodes))
	}
	if ft.LostBuckets > 0 {
		const fact = "%d buckets have no quorum even if all nodes return: too many of their replicas lost their data"
		add(finding.BucketsLost, fact, ft.LostBuckets)
	}
	if u := ft.UnderReplicated; u != nil {
		remedy := u.Remedy
		if u.Command != "" {
			remedy = "run '" + u.Command + "'"
		}
		f := finding.ReplicasLost.About(api.WholeCluster, "%d of %d buckets have lost a replica", u.Buckets, ft.Buckets)
		out = append(out, f.WithRemedy(remedy))
	}
	return out
}

// describeMissingQuorums returns "" if every key has its quorums.
func describeMissingQuorums(ft *api.FaultTolerance) string {
	var parts []string
	addPart := func(buckets int, verb string) {
		if buckets > 0 {
			parts = append(parts, fmt.Sprintf("%s of %d buckets cannot be %s",
				ft.FormatBucketCount(buckets), ft.Buckets, verb))
		}
	}
	if ft.Writes.WithoutQuorum == ft.Reads.WithoutQuorum {
		addPart(ft.Writes.WithoutQuorum, "read or written")
	} else {
		addPart(ft.Writes.WithoutQuorum, "written")
		addPart(ft.Reads.WithoutQuorum, "read")
	}
	switch {
	case len(parts) > 0:
		return strings.Join(parts, ", and ") + " through this node: " + ft.DescribeQuorumCause()
	case ft.Unavailable > 0 || ft.MinToleratedFailures() < 0:
		return "some keys are unavailable: " + ft.DescribeQuorumCause()
	}
	return ""
}
