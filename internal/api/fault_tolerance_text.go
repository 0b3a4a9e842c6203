package api

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/base/humanize"
)

// This file describes the fault tolerance to operators.

// DescribeTolerance returns a phrase such as "tolerates 1 node failure".
func (ft *FaultTolerance) DescribeTolerance() string {
	return "tolerates " + humanize.Plural(max(0, ft.MinToleratedFailures()), "node failure")
}

// Detail is one line about the fault tolerance.
type Detail struct {
	Level       DetailLevel
	Label, Text string
}

// DetailLevel is how much a reader must ask for to see a [Detail].
type DetailLevel int

// The levels of 'unkai status', with --all and with --verbose.
const (
	DetailDefault DetailLevel = iota
	DetailAll
	DetailVerbose
)

// Describe returns the details of the fault tolerance, which the findings omit.
func (ft *FaultTolerance) Describe() (lines []Detail) {
	add := func(level DetailLevel, label, text string) { lines = append(lines, Detail{level, label, text}) }
	for _, i := range ft.Impaired {
		if i.Key != "" {
			add(DetailDefault, "KEY", fmt.Sprintf("node %s: the key is %q", i.Node, i.Key))
		}
	}
	for _, text := range ft.describeRecoveries() {
		add(DetailAll, "waits for", text)
	}
	for _, id := range ft.HandoffPending {
		add(DetailDefault, "retired", ft.DescribeRetired(id))
	}
	add(DetailVerbose, "tolerates", ft.describeNodeFailures())
	if g := ft.GrowingWrites; g != nil && g.WithoutQuorum == 0 {
		add(DetailAll, "space", "writes of new data tolerate "+humanize.Plural(g.Nodes, "node failure"))
	}
	if ft.Writes.Zones != nil && ft.Unavailable == 0 {
		add(DetailVerbose, "zones", ft.describeZoneFailures())
	}
	for _, n := range ft.Namespaces {
		add(DetailDefault, "namespaces", n.describeTolerance())
	}
	add(DetailAll, "restart", ft.describeRestartSafety())
	add(DetailVerbose, "managers", ft.Managers.describeQuorum())
	if ft.Migrating > 0 {
		const text = "%d of %d buckets are migrating to other replicas"
		add(DetailVerbose, "migrating", fmt.Sprintf(text, ft.Migrating, ft.Buckets))
	}
	return lines
}

// describeRecoveries says what the return of each unreachable node would achieve. It is unrelated to 'unkai recover'.
// Of the buckets without a quorum, r.Buckets need the node, and r.Recovered need only that node.
func (ft *FaultTolerance) describeRecoveries() (lines []string) {
	var sufficient []string // The nodes that each end the outage
	for _, r := range ft.Recoveries {
		switch {
		// A restart would not help.
		case ft.IsDamaged(r.Node), ft.IsStalled(r.Node), slices.Contains(ft.ImpairedNodes(EffectDown), r.Node):
		case r.Recovered == ft.Unavailable && r.Recovered > 0:
			sufficient = append(sufficient, r.Node)
		case r.Recovered == r.Buckets:
			lines = append(lines, fmt.Sprintf("node %s: its return restores %d buckets", r.Node, r.Buckets))
		case r.Recovered > 0:
			const text = "node %s: its return restores %d buckets; %d more also need another node"
			lines = append(lines, fmt.Sprintf(text, r.Node, r.Recovered, r.Buckets-r.Recovered))
		default:
			const text = "node %s: its %d unavailable buckets also need another node to return"
			lines = append(lines, fmt.Sprintf(text, r.Node, r.Buckets))
		}
	}
	if len(sufficient) > 0 {
		const text = "node %s: its return makes all keys available"
		lines = slices.Insert(lines, 0, fmt.Sprintf(text, strings.Join(sufficient, " or ")))
	}
	return lines
}

// FormatBucketCount formats n, and notes that only strong keys are affected if other keys exist.
func (ft *FaultTolerance) FormatBucketCount(n int) string {
	if ft.HasEventual {
		return fmt.Sprintf("strong keys of %d", n)
	}
	return strconv.Itoa(n)
}

// DescribeUnavailable returns a sentence with the number of unavailable buckets.
func (ft *FaultTolerance) DescribeUnavailable() string {
	if ft.Reads.WithoutQuorum == 0 && ft.Writes.WithoutQuorum > 0 {
		return fmt.Sprintf("%s of %d buckets can be read, but not written",
			ft.FormatBucketCount(ft.Unavailable), ft.Buckets)
	}
	return fmt.Sprintf("%s of %d buckets are unavailable", ft.FormatBucketCount(ft.Unavailable), ft.Buckets)
}

func (ft *FaultTolerance) describeNodeFailures() string {
	writes, reads, subject := ft.Writes.Nodes, ft.Reads.Nodes, "buckets"
	if ft.HasEventual {
		subject = "strong keys"
	}
	switch {
	case writes < 0 && reads < 0:
		return "no further failures: some " + subject + " cannot be read or written"
	case writes < 0:
		return "reads tolerate " + humanize.Plural(reads, "node failure") + "; some " + subject + " cannot be written"
	case reads < 0:
		return "writes tolerate " + humanize.Plural(writes, "node failure") + "; some " + subject + " cannot be read"
	case writes == 0 && reads == 0:
		return "0 node failures: if another node fails, some " + subject + " become unavailable"
	case writes == reads:
		return humanize.Plural(writes, "node failure") + " with all " + subject + " still available"
	}
	return "writes tolerate " + humanize.Plural(writes, "node failure") +
		", reads " + humanize.Plural(reads, "node failure")
}

// maxPrefixes limits the namespaces that one line of Describe names.
const maxPrefixes = 4

func (n *NamespaceTolerance) describeTolerance() string {
	names := slices.Clone(n.Prefixes[:min(len(n.Prefixes), maxPrefixes)])
	names[0] = cmp.Or(names[0], "keys without a namespace")
	list := strings.Join(names, ", ")
	if more := len(n.Prefixes) - maxPrefixes; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	summary := "tolerates " + humanize.Plural(n.Nodes, "node failure")
	switch {
	case n.Nodes < 0:
		return fmt.Sprintf("%s (%s): some keys are unavailable", list, n.Mode)
	case n.Nodes == 0:
		summary = "available, tolerates 0 node failures"
	}
	return fmt.Sprintf("%s (%s): %s; acknowledged writes survive %s",
		list, n.Mode, summary, humanize.Plural(n.Disks, "disk failure"))
}

func (ft *FaultTolerance) describeZoneFailures() string {
	writes, reads := *ft.Writes.Zones, *ft.Reads.Zones
	critical := MergeZones(ft.Writes.CriticalZones, ft.Reads.CriticalZones)
	switch {
	case len(critical) == len(ft.Zones):
		return fmt.Sprintf("tolerates 0 failures of %d zones", len(ft.Zones))
	case len(critical) > 0:
		others := slices.DeleteFunc(slices.Clone(ft.Zones), func(z string) bool { return slices.Contains(critical, z) })
		return fmt.Sprintf("cannot tolerate the failure of %s; tolerates the failure of any one of %s",
			strings.Join(critical, ", "), strings.Join(others, ", "))
	case writes == reads:
		return fmt.Sprintf("tolerates the failure of any %d of %d zones", writes, len(ft.Zones))
	}
	return fmt.Sprintf("of %d zones, writes tolerate the failure of any %d and reads of any %d",
		len(ft.Zones), writes, reads)
}

// describeRestartSafety says whether one node may be restarted now, or else gives the most severe reason
// against it.
func (ft *FaultTolerance) describeRestartSafety() string {
	switch {
	case ft.Unavailable > 0 && len(ft.Damaged)+ft.CorruptBuckets > 0:
		return "not safe: first recover the damaged or corrupt stores"
	case len(ft.Recoveries) > 0 && len(ft.DownNodes()) == 0:
		return "not safe: first fix the nodes that cannot serve"
	case len(ft.Recoveries) > 0:
		return "not safe: first start or replace the nodes that are down"
	case ft.Unavailable > 0:
		return "not safe: some buckets are LOST, and no returning node can recover them"
	case ft.RestartSafe:
		return "safe, one node at a time"
	case ft.RestartUnconfirmed != "":
		return "not safe: " + ft.RestartUnconfirmed
	case len(ft.ImpairedNodes(EffectAtRisk)) > 0:
		return "not safe: first fix the nodes that are AT RISK, which might not return"
	case len(ft.Slow) > 0:
		return "not safe: first fix the nodes that are SLOW, which might not carry a quorum"
	case len(ft.CriticalNodes)+len(ft.Unreachable) >= ft.Nodes:
		return "not safe: every live node is needed for a quorum"
	case len(ft.CriticalNodes) > 4: // Too many IDs for one line
		return fmt.Sprintf("not safe: %d nodes are each needed for a quorum", len(ft.CriticalNodes))
	}
	return "not safe for " + strings.Join(ft.CriticalNodes, ", ") + " (needed for a quorum); safe for the other nodes"
}

func (m *ManagerQuorum) describeQuorum() string {
	reachable := fmt.Sprintf("%d of %d reachable", m.Alive, len(m.Nodes))
	switch {
	case m.Spare < 0:
		return reachable + ": the topology cannot change; reads and writes do not need the managers"
	case m.Spare == 0:
		return reachable + ": one more failure would block topology changes"
	}
	return fmt.Sprintf("%s; %d more can fail without blocking topology changes", reachable, m.Spare)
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
