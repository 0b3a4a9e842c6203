package verdict

import (
	"maps"
	"math"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

// ListTopologyWarnings returns the risks that a topology shows. docs/reference/LIMITS.md gives the lifetime of the
// counters that never restart.
func ListTopologyWarnings(top *topology.View, ft *api.FaultTolerance) (out []api.Finding) {
	if len(ft.CriticalZones) > 0 && ft.Unavailable == 0 {
		out = append(out, describeCriticalZones(ft))
	}
	if used := int(top.MaxSeat); used > topology.MaxSeats/2 { // Each incarnation uses up one seat
		const fact = "the cluster has used %d of its %d node incarnations; at the limit, no node can join or rejoin empty"
		out = append(out, finding.IncarnationsLow.New(fact, used, topology.MaxSeats))
	}
	if top.Epoch > math.MaxUint32/2 {
		out = append(out, finding.EpochsLow.New(
			"the cluster has used half of its epochs; at the limit, flushes and all other topology changes fail"))
	}
	if top.FeatureLevel() < topology.MaxFeatureLevel {
		out = append(out, finding.UpgradeUnfinished.New(
			"the upgrade is not finished, so some features and fixes are off"))
	}
	return finding.Attribute(api.WholeCluster, out)
}

// listBallotFindings returns the finding of a node with this api.RoundsStatus.BallotsUsed, if it has one. Every write
// uses a new ballot, whose counter has 48 bits.
func listBallotFindings(used float64) []api.Finding {
	switch {
	case used >= 1:
		return []api.Finding{finding.BallotsLow.New("the ballot counter is used up, so writes can fail")}
	case used >= 0.7: // Counters also follow the clock (register.ClockCounter), but no clock raises them this far
		const fact = "%d%% of the ballot counter is used; above 85%%, tombstones are not purged"
		return []api.Finding{finding.BallotsLow.New(fact, int(100*used))}
	}
	return nil
}

// DescribeBallotUsage returns the problem of a node with this api.RoundsStatus.BallotsUsed, or "".
func DescribeBallotUsage(used float64) string {
	if findings := listBallotFindings(used); findings != nil {
		return findings[0].Text()
	}
	return ""
}

// ListBallotWarnings returns a finding for each node that is running out of ballots.
func ListBallotWarnings(faults api.ClusterFaults) (out []api.Finding) {
	for _, id := range slices.Sorted(maps.Keys(faults)) {
		if text := faults[id].BallotWarning; text != "" { // The text includes the remedy
			f := finding.BallotsLow.About(api.NodeSubject(id.String()), "%s", text)
			out = append(out, f.WithRemedy("").AsBrief())
		}
	}
	return out
}

func describeCriticalZones(ft *api.FaultTolerance) api.Finding {
	var parts []string
	if zones := api.MergeZones(ft.Writes.CriticalZones, ft.Reads.CriticalZones); len(zones) > 0 {
		parts = append(parts, "the loss of zone "+strings.Join(zones, " or ")+" would make keys unavailable")
	}
	if zones := ft.Managers.CriticalZones; len(zones) > 0 {
		parts = append(parts,
			"the loss of zone "+strings.Join(zones, " or ")+" would leave the managers without a majority")
	}
	return finding.ZoneCritical.New("%s", strings.Join(parts, "; "))
}
