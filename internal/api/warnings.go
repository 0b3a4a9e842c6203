package api

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"unkai/internal/core/topology"
)

var (
	zoneCritical = NewFindingKind(FindingKind{
		Code: "zone_critical", Severity: SeverityWarning,
		Remedy: "keep a replica in each of at least three zones; see docs/ZONES.md",
	})
	incarnationsLow = NewFindingKind(FindingKind{
		Code: "incarnations_low", Severity: SeverityWarning,
		Remedy: "stop any node that restarts repeatedly with --store memory, and restore a backup into a new cluster before the limit",
	})
	epochsLow = NewFindingKind(FindingKind{
		Code: "epochs_low", Severity: SeverityWarning,
		Remedy: "flush less often, and restore a backup into a new cluster before the limit",
	})
	upgradeUnfinished = NewFindingKind(FindingKind{
		Code: "upgrade_unfinished", Severity: SeverityWarning,
		Remedy: "run 'unkai upgrade' for the next step",
	})
)

// FindWarnings returns the risks that a topology shows. docs/reference/LIMITS.md gives the lifetime of the
// counters that never restart.
func FindWarnings(top *topology.View, ft *FaultTolerance) (out []Finding) {
	if len(ft.CriticalZones) > 0 && ft.Unavailable == 0 {
		out = append(out, ft.describeCriticalZones())
	}
	if used := int(top.MaxSeat); used > topology.MaxSeats/2 { // Each incarnation uses up one seat
		const fact = "the cluster has used %d of its %d node incarnations; at the limit, no node can join or rejoin empty"
		out = append(out, incarnationsLow.New(fact, used, topology.MaxSeats))
	}
	if top.Epoch > math.MaxUint32/2 {
		out = append(out, epochsLow.New(
			"the cluster has used half of its epochs; at the limit, flushes and all other topology changes fail"))
	}
	if top.FeatureLevel() < topology.MaxFeatureLevel {
		out = append(out, upgradeUnfinished.New("the upgrade is not finished, so some features and fixes are off"))
	}
	return Attribute(WholeCluster, out)
}

// DescribeBallotUsage returns the problem of a node with this RoundsStatus.BallotsUsed, or "". Every write uses a
// new ballot, whose counter has 48 bits.
func DescribeBallotUsage(used float64) string {
	switch {
	case used >= 1:
		return "the ballot counter is used up, so writes can fail: restore a backup into a new cluster"
	case used >= 0.7: // Clocks alone stay below this
		return fmt.Sprintf("%d%% of the ballot counter is used: restore a backup into a new cluster; above 85%%, tombstones are not purged",
			int(100*used))
	}
	return ""
}

// ListBallotWarnings returns a finding for each node that is running out of ballots.
func (c ClusterFaults) ListBallotWarnings() (out []Finding) {
	for _, id := range slices.Sorted(maps.Keys(c)) {
		if text := c[id].BallotWarning; text != "" {
			f := ballotsLow.withOwnRemedy(text)
			f.Process = NodeProcess(id.String())
			out = append(out, f)
		}
	}
	return out
}

func (ft *FaultTolerance) describeCriticalZones() Finding {
	var parts []string
	if zones := mergeZones(ft.Writes.CriticalZones, ft.Reads.CriticalZones); len(zones) > 0 {
		parts = append(parts, "the loss of zone "+strings.Join(zones, " or ")+" would make keys unavailable")
	}
	if zones := ft.Managers.CriticalZones; len(zones) > 0 {
		parts = append(parts,
			"the loss of zone "+strings.Join(zones, " or ")+" would leave the managers without a majority")
	}
	f := zoneCritical.New("%s", strings.Join(parts, "; "))
	if len(ft.Unreachable)+len(ft.Corrupt) > 0 || ft.UnderReplicated != nil { // The placement may be fine
		return f.WithRemedy("fix the other findings first")
	}
	return f
}
