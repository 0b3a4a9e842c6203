package api

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/base/humanize"
)

// FaultTolerance describes the cluster's current availability and the failures that it tolerates,
// as seen by the reporting node.
//
// Package health/verdict computes it.
type FaultTolerance struct {
	// HasEventual reports whether the cluster can have both strong and always-writable keys. If so, Namespaces
	// describes the latter, and the other tolerances apply to strong keys. It is false if all keys are
	// always-writable. The tolerances then apply to those keys.
	HasEventual bool      `json:"mixed,omitempty"`
	Writes      Tolerance `json:"writes"`
	Reads       Tolerance `json:"reads"`
	// Zones lists the named zones that have live nodes.
	Zones       []string `json:"zones,omitempty"`
	Unreachable []string `json:"away"`
	Nodes       int      `json:"nodes"` // Including unreachable nodes
	// Damaged describes the nodes in Unreachable that run but cannot use their stores.
	Damaged []DamagedNode `json:"damaged,omitempty"`
	// NodeHealth lists slow and impaired nodes. Unreachable includes those that cannot serve.
	NodeHealth
	// Corrupt lists the nodes with unreadable records. They count as down for the affected buckets.
	Corrupt []CorruptNode `json:"corrupt,omitempty"`
	// CorruptBuckets counts the buckets that corruption leaves without a quorum even if all nodes
	// return.
	CorruptBuckets int `json:"corrupt_buckets,omitempty"`
	// CriticalZones lists the zones whose loss would make keys unavailable or block topology
	// changes. It is empty if all nodes are in one zone.
	CriticalZones []string `json:"critical_zones,omitempty"`
	// Full lists the nodes whose stores are full. GrowingWrites is the tolerance of writes that
	// need more space, with full nodes counted as down. Both are unset if no node is full.
	Full          []string   `json:"full,omitempty"`
	GrowingWrites *Tolerance `json:"growth,omitempty"`
	// Recoveries lists the unreachable nodes whose return would help buckets without a quorum.
	// LostBuckets counts the buckets that have no quorum even if all nodes return.
	Recoveries  []NodeRecovery `json:"back,omitempty"`
	LostBuckets int            `json:"lost"`
	// HandoffPending lists the retired nodes: unreachable nodes whose buckets have moved to others.
	// They may store the only copy of some writes to always-writable keys, and hand those off if they
	// return. Nodes and Unreachable do not include them.
	HandoffPending []string `json:"owing,omitempty"`
	// UnderReplicated describes the buckets that have lost a replica, or is nil.
	UnderReplicated *UnderReplication `json:"holes,omitempty"`
	// CriticalNodes lists the nodes that some bucket needs for a quorum, and those that might not
	// return from a restart. Any other node may be restarted.
	CriticalNodes []string `json:"needed"`
	// RestartSafe reports whether any one node can stop without making keys unavailable, and can then
	// return.
	RestartSafe bool `json:"restart_safe"`
	// RestartUnconfirmed is set if RestartSafe is false only because a node or gateway has not confirmed it.
	// It names that process and the reason. Only /v1/status?confirm and /v1/nodes query the nodes.
	RestartUnconfirmed string        `json:"restart_unconfirmed,omitempty"`
	Managers           ManagerQuorum `json:"managers"`
	Buckets            int           `json:"buckets"`
	// Unavailable counts the buckets that lack a read or write quorum.
	Unavailable int `json:"unavailable"`
	Migrating   int `json:"moving"` // Buckets that are migrating to other replicas
	// Namespaces covers the namespaces whose R and W differ from the cluster's.
	Namespaces []NamespaceTolerance `json:"namespaces,omitempty"`
}

// NamespaceTolerance is the fault tolerance of the namespaces that share one R and W.
type NamespaceTolerance struct {
	Prefixes []string `json:"prefixes"`
	Mode     string   `json:"regime"`
	// Nodes and Zones are how many arbitrary nodes or zones can fail before some keys become
	// unavailable. They are -1 if some keys are already unavailable.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// Disks is how many nodes can lose their data without the loss of an acknowledged write.
	Disks int `json:"lost"`
}

// Tolerance is the fault tolerance of either reads or writes.
type Tolerance struct {
	// Nodes is how many arbitrary nodes can fail before a bucket loses its quorum, or -1 if a
	// bucket has already lost it. Zones is the same for whole zones.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// CriticalZones lists the zones whose failure alone makes a bucket unavailable.
	CriticalZones []string `json:"needed_zones,omitempty"`
	// WithoutQuorum counts the buckets that have no quorum now. Buckets lists the first few.
	WithoutQuorum int   `json:"without_quorum"`
	Buckets       []int `json:"buckets,omitempty"`
}

// NodeRecovery is the effect that a node's return would have on buckets without a quorum.
type NodeRecovery struct {
	Node      string `json:"node"`
	Buckets   int    `json:"buckets"` // Buckets that need this node
	Recovered int    `json:"enough"`  // Buckets that need only this node
}

// ManagerQuorum describes the managers, which decide the topology.
type ManagerQuorum struct {
	Nodes []string `json:"nodes"`
	Alive int      `json:"alive"`
	// Spare is how many more managers can fail without blocking topology changes. It is negative if
	// changes are already blocked.
	Spare int `json:"spare"`
	// CriticalZones lists the zones whose failure alone would block topology changes.
	CriticalZones []string `json:"needed_zones,omitempty"`
}

// FormatNodeIDs returns the IDs in the form that the API uses.
func FormatNodeIDs(ids []unkai.NodeID) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = id.String()
	}
	return out
}

// MergeZones returns the sorted union of the lists.
func MergeZones(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// IsDamaged reports whether a node is in Damaged.
func (ft *FaultTolerance) IsDamaged(id string) bool {
	return slices.ContainsFunc(ft.Damaged, func(n DamagedNode) bool { return n.Node == id })
}

// DownNodes returns the unreachable nodes that are not known to be running.
func (ft *FaultTolerance) DownNodes() []string {
	notServing := ft.ImpairedNodes(EffectDown)
	return slices.DeleteFunc(slices.Clone(ft.Unreachable), func(id string) bool {
		return ft.IsDamaged(id) || ft.IsStalled(id) || slices.Contains(notServing, id)
	})
}

// ToleratedFailures returns how many nodes can fail before a bucket loses its read or write quorum,
// or -1 if a bucket has already lost it.
func (ft *FaultTolerance) ToleratedFailures() int { return min(ft.Writes.Nodes, ft.Reads.Nodes) }

// MinToleratedFailures is like ToleratedFailures, but covers every namespace.
func (ft *FaultTolerance) MinToleratedFailures() int {
	n := ft.ToleratedFailures()
	for i := range ft.Namespaces {
		n = min(n, ft.Namespaces[i].Nodes)
	}
	return n
}

// DescribeTolerance returns a phrase such as "tolerates 1 node failure".
func (ft *FaultTolerance) DescribeTolerance() string {
	return "tolerates " + humanize.Plural(max(0, ft.MinToleratedFailures()), "node failure")
}

// Describe returns the details of the fault tolerance, which the findings omit. Each line is a label and a text.
func (ft *FaultTolerance) Describe() (lines [][2]string) {
	addLine := func(cond bool, label, format string, args ...any) {
		if cond {
			lines = append(lines, [2]string{label, fmt.Sprintf(format, args...)})
		}
	}
	for _, i := range ft.Impaired {
		addLine(i.Key != "", "KEY", "node %s: the key is %q", i.Node, i.Key)
	}
	for _, text := range ft.describeRecoveries() {
		addLine(true, "waits for", "%s", text)
	}
	for _, id := range ft.HandoffPending {
		addLine(true, "retired", "%s", ft.DescribeRetired(id))
	}
	addLine(true, "tolerates", "%s", ft.describeNodeFailures())
	if g := ft.GrowingWrites; g != nil && g.WithoutQuorum == 0 {
		addLine(true, "space", "writes of new data tolerate %s", humanize.Plural(g.Nodes, "node failure"))
	}
	if ft.Writes.Zones != nil && ft.Unavailable == 0 {
		addLine(true, "zones", "%s", ft.describeZoneFailures())
	}
	for _, n := range ft.Namespaces {
		addLine(true, "namespaces", "%s", n.describeTolerance())
	}
	addLine(true, "restart", "%s", ft.describeRestartSafety())
	addLine(true, "managers", "%s", ft.Managers.describeQuorum())
	addLine(ft.Migrating > 0, "migrating", "%d of %d buckets are migrating to other replicas", ft.Migrating, ft.Buckets)
	return lines
}

// describeRecoveries says what the return of each node would achieve.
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
