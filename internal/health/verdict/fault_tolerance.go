package verdict

import (
	"cmp"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

// maxListedBuckets limits Tolerance.Buckets, because an outage can affect thousands of buckets.
const maxListedBuckets = 16

// NewFaultTolerance computes the fault tolerance of a topology from the state of its nodes, and from the findings in
// faults and load. A node with EffectDown counts as down, but a stalled one still serves reads. A node with
// EffectAtRisk serves now, so it counts towards availability, but not towards fault tolerance.
func NewFaultTolerance(
	top *topology.Topology, isAlive, isFull func(kv.NodeID) bool, faults api.ClusterFaults, load ...api.Finding,
) *api.FaultTolerance {
	members := api.FormatNodeIDs(top.NodeIDs())
	findings := slices.DeleteFunc(faults.ListFindings(), func(f api.Finding) bool {
		return !slices.Contains(members, f.Subject.ID)
	})
	findings = append(findings, load...)
	has := func(id kv.NodeID, effect api.Effect) bool {
		return slices.ContainsFunc(findings, func(f api.Finding) bool {
			return f.Effect == effect && f.Subject.ID == id.String()
		})
	}
	isReadable := func(id kv.NodeID) bool { return isAlive(id) && faults[id].CanServe() }
	isServing := func(id kv.NodeID) bool { return isReadable(id) && !has(id, api.EffectDown) }
	ft := computeFaultTolerance(top, isServing, isFull, faults)
	ft.NodeHealth = finding.NewNodeHealth(findings)
	atRisk := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool {
		return !has(id, api.EffectAtRisk) || !isServing(id)
	})
	if len(atRisk) > 0 {
		isReliable := func(id kv.NodeID) bool { return isServing(id) && !slices.Contains(atRisk, id) }
		discountNodes(ft, api.FormatNodeIDs(atRisk), computeFaultTolerance(top, isReliable, isFull, faults))
	}
	// The counts above treat a stalled node as down. It still serves reads, so count the unreadable buckets again with
	// it. If there are none, the tolerance must not stay negative, which would mean that reads fail now.
	if ft.Reads.WithoutQuorum > 0 && ft.Slow != nil {
		reads := computeFaultTolerance(top, isReadable, isFull, faults).Reads
		ft.Reads.WithoutQuorum, ft.Reads.Buckets = reads.WithoutQuorum, reads.Buckets
		if reads.WithoutQuorum == 0 {
			ft.Reads.Nodes = max(ft.Reads.Nodes, 0)
		}
	}
	return ft
}

// computeFaultTolerance is NewFaultTolerance for one set of live nodes. It ignores findings.
func computeFaultTolerance(
	top *topology.Topology, isAlive, isFull func(kv.NodeID) bool, faults api.ClusterFaults,
) *api.FaultTolerance {
	isCorrupt := faults.IsCorruptFunc()
	health := top.HealthWithCorruption(isAlive, isCorrupt)
	ft := &api.FaultTolerance{
		HasEventual:   top.HasMixedModes(),
		Writes:        newTolerance(&health, &health.Writes),
		Reads:         newTolerance(&health, &health.Reads),
		Zones:         health.Zones,
		LostBuckets:   health.LostBuckets,
		Unavailable:   health.CountUnavailable(),
		Nodes:         len(top.Nodes),
		Unreachable:   []string{},
		CriticalNodes: api.FormatNodeIDs(health.CriticalNodes),
		Buckets:       top.Buckets,
		Migrating:     top.CountMigrating(),
		Managers: api.ManagerQuorum{
			Nodes:         api.FormatNodeIDs(top.Managers),
			Alive:         health.ManagersAlive,
			Spare:         health.ManagersSpare,
			CriticalZones: health.ManagerZones,
		},
		CorruptBuckets: health.CorruptBuckets,
	}
	if slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return n.Zone != top.Nodes[0].Zone }) {
		ft.CriticalZones = api.MergeZones(ft.Writes.CriticalZones, ft.Reads.CriticalZones, ft.Managers.CriticalZones)
	}
	retired := top.RetiredNodes()
	for _, n := range top.Nodes {
		alive, f := isAlive(n.ID), faults[n.ID]
		if alive && f.IsCorrupt() {
			ft.Corrupt = append(ft.Corrupt, api.CorruptNode{
				Node:         n.ID.String(),
				Keys:         f.CorruptKeys,
				MissingFiles: f.MissingFiles,
			})
		}
		switch {
		case !alive && slices.Contains(retired, n.ID): // It has no buckets left, so it does not count as a failure
			ft.HandoffPending = append(ft.HandoffPending, n.ID.String())
			ft.Nodes--
		case !alive:
			ft.Unreachable = append(ft.Unreachable, n.ID.String())
			if f.Damage != "" {
				ft.Damaged = append(ft.Damaged, api.DamagedNode{Node: n.ID.String(), Reason: f.Damage})
			}
		case isFull(n.ID):
			ft.Full = append(ft.Full, n.ID.String())
		}
	}
	if len(ft.Full) > 0 {
		acceptsWrites := func(id kv.NodeID) bool { return isAlive(id) && !isFull(id) }
		withoutFull := top.HealthWithCorruption(acceptsWrites, isCorrupt)
		growth := newTolerance(&withoutFull, &withoutFull.Writes)
		ft.GrowingWrites = &growth
		// A node is then also critical if writes of new data need it, because a full node cannot replace
		// it.
		if growth.WithoutQuorum == 0 {
			ft.CriticalNodes = api.FormatNodeIDs(withoutFull.CriticalNodes)
		}
	}
	ft.UnderReplicated = findUnderReplication(top, isAlive)
	for _, n := range top.NamespaceTolerances(isAlive, isCorrupt) {
		out := api.NamespaceTolerance{Mode: string(n.Mode), Nodes: n.Nodes, Disks: n.Disks}
		if len(health.Zones) > 0 {
			out.Zones = &n.Zones
		}
		for _, ns := range n.Namespaces {
			out.Prefixes = append(out.Prefixes, string(ns.Prefix))
		}
		ft.Namespaces = append(ft.Namespaces, out)
	}
	for _, r := range health.Recoveries {
		ft.Recoveries = append(ft.Recoveries, api.NodeRecovery{
			Node:      r.Node.String(),
			Buckets:   r.Buckets,
			Recovered: r.Recovered,
		})
	}
	ft.RestartSafe = len(ft.CriticalNodes) == 0 && ft.Unavailable == 0
	return ft
}

// newTolerance converts src, which is health.Reads or health.Writes. It omits Zones if no zone is named.
func newTolerance(health *topology.Health, src *topology.Tolerance) api.Tolerance {
	out := api.Tolerance{Nodes: src.Nodes, CriticalZones: src.CriticalZones, WithoutQuorum: len(src.WithoutQuorum)}
	if len(health.Zones) > 0 {
		out.Zones = &src.Zones
	}
	for _, b := range src.WithoutQuorum[:min(len(src.WithoutQuorum), maxListedBuckets)] {
		out.Buckets = append(out.Buckets, int(b))
	}
	return out
}

// discountNodes lowers the fault tolerance to that of the other nodes, which reliable describes. The
// availability stays as it is, because the nodes at risk still serve.
func discountNodes(ft *api.FaultTolerance, atRisk []string, reliable *api.FaultTolerance) {
	lowerTo(&ft.Writes, &reliable.Writes)
	lowerTo(&ft.Reads, &reliable.Reads)
	if ft.GrowingWrites != nil && reliable.GrowingWrites != nil {
		lowerTo(ft.GrowingWrites, reliable.GrowingWrites)
	}
	for i := range ft.Namespaces {
		n := &ft.Namespaces[i]
		n.Nodes = lowerTolerance(n.Nodes, reliable.Namespaces[i].Nodes)
		n.Zones = lowerZoneTolerance(n.Zones, reliable.Namespaces[i].Zones)
	}
	ft.Managers.Spare = lowerTolerance(ft.Managers.Spare, reliable.Managers.Spare)
	critical := slices.Concat(ft.CriticalNodes, reliable.CriticalNodes, atRisk)
	slices.Sort(critical)
	ft.CriticalNodes = slices.Compact(critical)
	ft.RestartSafe = false
}

func lowerTo(t, other *api.Tolerance) {
	t.Nodes = lowerTolerance(t.Nodes, other.Nodes)
	t.Zones = lowerZoneTolerance(t.Zones, other.Zones)
	t.CriticalZones = api.MergeZones(t.CriticalZones, other.CriticalZones)
}

// lowerTolerance returns the smaller tolerance. It is negative only if current is, because a negative
// tolerance means that keys are unavailable now.
func lowerTolerance(current, limit int) int { return min(current, max(limit, 0)) }

func lowerZoneTolerance(current, limit *int) *int {
	switch {
	case current == nil:
		return nil
	case limit == nil: // No zone has a reliable node
		return new(lowerTolerance(*current, 0))
	}
	return new(lowerTolerance(*current, *limit))
}

// findUnderReplication returns nil if top has no under-replicated buckets.
func findUnderReplication(top *topology.Topology, isAlive func(kv.NodeID) bool) *api.UnderReplication {
	out := &api.UnderReplication{Buckets: top.CountUnderReplicated()}
	if out.Buckets == 0 {
		return nil
	}
	var manualNodes []string // Waiting for an operator to attach them
	willAutoAttach := false
	for _, n := range top.Nodes {
		if n.State != topology.Recognised || !isAlive(n.ID) { // Only a running, unattached node can help
			continue
		}
		if n.ManualAttach {
			manualNodes = append(manualNodes, n.ID.String())
		} else {
			willAutoAttach = true
		}
	}
	switch {
	case top.Job != nil:
		out.Remedy = "wait for the running job to end"
	case willAutoAttach:
		out.Remedy = "wait for the new node to be attached automatically"
	case len(manualNodes) > 0:
		out.Command = "unkai attach " + strings.Join(manualNodes, " ")
	default:
		out.Command = "unkai rebalance"
	}
	out.Remedy = cmp.Or(out.Command, out.Remedy)
	return out
}
