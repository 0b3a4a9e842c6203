package api

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// FindWarnings describes the risks to a cluster that do not affect it yet. These are a zone that the
// cluster cannot lose, and counters that never restart and are half used. docs/reference/LIMITS.md gives
// the lifetime of each counter. A node starts a new incarnation when it joins or has lost its data. Each
// topology change uses one epoch.
func FindWarnings(top *topology.View, ft *FaultTolerance) (out []string) {
	if len(ft.CriticalZones) > 0 && ft.Unavailable == 0 {
		out = append(out, ft.describeCriticalZones())
	}
	if used := int(top.MaxSeat); used > topology.MaxSeats/2 { // Each incarnation uses up one seat (proposer ID)
		out = append(out, fmt.Sprintf("the cluster has used %d of its %d node incarnations; at the limit, no node can join or rejoin empty. "+
			"Stop any node that restarts repeatedly with --store memory, and restore a backup into a new cluster before the limit", used, topology.MaxSeats))
	}
	if top.Epoch > math.MaxUint32/2 {
		out = append(out, "the cluster has used half of its epochs; at the limit, flushes and all other topology changes fail. "+
			"Flush less often, and restore a backup into a new cluster before the limit")
	}
	return out
}

// DescribeBallotUsage returns the problem of a node with this RoundsStatus.BallotsUsed, or "". Every write
// uses a new ballot, which is a Paxos proposal number with a 48-bit counter.
func DescribeBallotUsage(used float64) string {
	switch {
	case used >= 1:
		return "the ballot counter is used up, so writes can fail: restore a backup into a new cluster"
	case used >= 0.7: // Clocks alone stay below this
		return fmt.Sprintf("%d%% of the ballot counter is used: restore a backup into a new cluster; above 85%%, tombstones are not purged", int(100*used))
	}
	return ""
}

// ListBallotWarnings returns the warnings of all nodes but self, which reports its own as a problem.
func (c ClusterFaults) ListBallotWarnings(self unkai.NodeID) (out []string) {
	for _, id := range slices.Sorted(maps.Keys(c)) {
		if text := c[id].BallotWarning; text != "" && id != self {
			out = append(out, fmt.Sprintf("node %v: %s", id, text))
		}
	}
	return out
}

func (ft *FaultTolerance) describeCriticalZones() string {
	var parts []string
	if zones := mergeZones(ft.Writes.CriticalZones, ft.Reads.CriticalZones); len(zones) > 0 {
		parts = append(parts, "the loss of zone "+strings.Join(zones, " or ")+" would make keys unavailable")
	}
	if zones := ft.Managers.CriticalZones; len(zones) > 0 {
		parts = append(parts, "the loss of zone "+strings.Join(zones, " or ")+" would leave the managers without a majority")
	}
	if len(ft.Unreachable)+len(ft.Corrupt) == 0 && ft.UnderReplicated == nil { // Otherwise the placement may be fine
		parts = append(parts, "keep a replica in each of at least three zones; see docs/ZONES.md")
	}
	return strings.Join(parts, "; ")
}
