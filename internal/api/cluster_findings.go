package api

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/base/humanize"
)

// This file has the findings that a node derives from its view of the cluster, without sending a request.

var (
	nodeDown = NewFindingKind(FindingKind{
		Code: "node_down", Severity: SeverityDegraded, Label: "DOWN", Condition: "down",
		Remedy: "start it, or repair the network",
	})
	storeDamaged = NewFindingKind(FindingKind{
		Code: "store_damaged", Severity: SeverityCritical, Label: "DAMAGED", Condition: "damaged",
		Remedy: "keep its files, and follow the next step",
	})
	recordsCorrupt = NewFindingKind(FindingKind{
		Code: "records_corrupt", Severity: SeverityDegraded, Label: "CORRUPT", Condition: "corrupt",
		Remedy: "check its disk while it restores the records from other replicas",
	})
	// StoreFull is the kind for a node that has no free space.
	StoreFull = NewFindingKind(FindingKind{
		Code: "store_full", Severity: SeverityCritical, Label: "FULL", Condition: "full",
		Remedy: "delete keys, free up space or add nodes",
	})
	noSpace = NewFindingKind(FindingKind{
		Code: "no_space", Severity: SeverityCritical, Label: "FULL",
		Remedy: "free up space on the full nodes",
	})
	noQuorum = NewFindingKind(FindingKind{
		Code: "no_quorum", Severity: SeverityCritical, Label: "NO QUORUM",
		Remedy: "fix the nodes that the other findings name",
	})
	noMajority = NewFindingKind(FindingKind{
		Code: "no_majority", Severity: SeverityDegraded, Label: "NO MAJORITY",
		Remedy: "start the nodes that are down",
	})
	bucketsLost = NewFindingKind(FindingKind{
		Code: "buckets_lost", Severity: SeverityCritical, Label: "LOST",
		Remedy: "keep all files, and see docs/RECOVERY.md",
	})
	replicasLost = NewFindingKind(FindingKind{
		Code: "replicas_lost", Severity: SeverityDegraded, Label: "REPLICAS LOST", InSummary: true,
		Remedy: "run 'unkai rebalance'",
	})
	dataLoss = NewFindingKind(FindingKind{
		Code: "data_loss", Severity: SeverityDegraded, Label: "DATA LOSS", InSummary: true,
		Remedy: "merge the newest backup, and then run '" + AcknowledgeCommand + "'",
	})
	hintsLost = NewFindingKind(FindingKind{
		Code: "hints_lost", Severity: SeverityDegraded, Label: "DATA LOSS",
		Remedy: "check its disk, and then run '" + AcknowledgeCommand + "'",
	})
	changePending = NewFindingKind(FindingKind{
		Code: "change_pending", Severity: SeverityDegraded, Label: "automatic",
		Remedy: "watch it with 'unkai jobs'",
	})
)

// ClusterFindings returns the findings about the cluster and its members.
func (s *Status) ClusterFindings() (out []Finding) {
	if s.FaultTolerance != nil {
		out = s.FaultTolerance.ListFindings()
	}
	if l := s.DataLoss; l != nil {
		out = append(out, dataLoss.About(WholeCluster,
			"data may be lost: a recovery left %s, which may lack writes, and %s",
			humanize.Plural(len(l.Suspect), "suspect bucket"), humanize.Plural(len(l.Lost), "lost bucket")))
	}
	for _, l := range s.HintLoss {
		const fact = "it may have lost hints (writes to always-writable keys): %s"
		out = append(out, hintsLost.About(NodeProcess(l.Node), fact, l.Reason))
	}
	for _, f := range s.Forecasts {
		out = append(out, changePending.About(WholeCluster, "node %s %s", f.Node, f.Describe()))
	}
	return out
}

// ListFindings returns the findings about the nodes and the buckets.
func (ft *FaultTolerance) ListFindings() []Finding {
	return slices.Concat(ft.listNodeFindings(), ft.NodeHealth.ListFindings(), ft.listBucketFindings())
}

func (ft *FaultTolerance) listNodeFindings() (out []Finding) {
	for _, id := range ft.DownNodes() {
		out = append(out, nodeDown.About(NodeProcess(id), "it does not serve"))
	}
	for _, n := range ft.Damaged {
		out = append(out, storeDamaged.About(NodeProcess(n.Node), "%s", n.Reason))
	}
	for _, n := range ft.Corrupt {
		out = append(out, recordsCorrupt.About(NodeProcess(n.Node), "%s", n.Describe()))
	}
	for _, id := range ft.Full {
		out = append(out, StoreFull.About(NodeProcess(id), storeFullFact))
	}
	return out
}

const storeFullFact = "it rejects writes that need more space, but serves reads and deletes"

func (ft *FaultTolerance) listBucketFindings() (out []Finding) {
	add := func(kind *FindingKind, format string, args ...any) {
		out = append(out, kind.About(WholeCluster, format, args...))
	}
	if fact := ft.describeMissingQuorums(); fact != "" {
		add(noQuorum, "%s", fact)
	}
	if ft.Unavailable == 0 && ft.LacksSpace() {
		add(noSpace, "%s", ft.DescribeLackOfSpace())
	}
	if m := &ft.Managers; m.Spare < 0 && len(ft.DownNodes()) > 0 {
		add(noMajority, "%d of %d managers are available, so the topology cannot change", m.Alive, len(m.Nodes))
	}
	if ft.LostBuckets > 0 {
		const fact = "%d buckets have no quorum even if all nodes return: too many of their replicas lost their data"
		add(bucketsLost, fact, ft.LostBuckets)
	}
	if h := ft.UnderReplicated; h != nil {
		f := replicasLost.About(WholeCluster, "%d of %d buckets have lost a replica", h.Buckets, ft.Buckets)
		out = append(out, f.WithRemedy(h.describeRemedy()))
	}
	return out
}

// describeMissingQuorums returns "" if every key has its quorums.
func (ft *FaultTolerance) describeMissingQuorums() string {
	var parts []string
	addPart := func(buckets int, verb string) {
		if buckets > 0 {
			parts = append(parts, fmt.Sprintf("%s of %d buckets cannot be %s",
				ft.formatBucketCount(buckets), ft.Buckets, verb))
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

// DescribeQuorumCause returns why buckets lack a quorum.
func (ft *FaultTolerance) DescribeQuorumCause() string {
	switch {
	case len(ft.Corrupt)+len(ft.Damaged) > 0:
		return "too few of their replicas are reachable and intact"
	case slices.ContainsFunc(ft.Slow, func(n SlowNode) bool { return n.Stalled }):
		return "too few of their replicas acknowledge writes in time"
	}
	return "too few of their replicas are reachable"
}

// LacksSpace reports whether full nodes leave some bucket without a quorum for writes of new data.
func (ft *FaultTolerance) LacksSpace() bool {
	return ft.GrowingWrites != nil && ft.GrowingWrites.WithoutQuorum > 0
}

// DescribeLackOfSpace returns a sentence for the case that LacksSpace reports.
func (ft *FaultTolerance) DescribeLackOfSpace() string {
	return fmt.Sprintf("%d of %d buckets reject new data until space is freed",
		ft.GrowingWrites.WithoutQuorum, ft.Buckets)
}
