package api

import (
	"slices"

	"unkai/internal/core/kv"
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
func FormatNodeIDs(ids []kv.NodeID) []string {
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
