package api

import (
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// UnderReplication describes the buckets that have lost a replica which is not yet replaced. Their fault tolerance
// is reduced. A replica is lost if its data is gone, not if its node is only down.
type UnderReplication struct {
	Buckets int `json:"buckets"`
	// Remedy is the command that restores the replicas, or what the operator should wait for.
	Remedy string `json:"remedy"`
}

func (u *UnderReplication) describeRemedy() string {
	if strings.HasPrefix(u.Remedy, "unkai ") {
		return "run '" + u.Remedy + "'"
	}
	return u.Remedy
}

// findUnderReplication returns nil if top has no under-replicated buckets.
func findUnderReplication(top *topology.Topology, isAlive func(unkai.NodeID) bool) *UnderReplication {
	out := &UnderReplication{Buckets: top.CountUnderReplicated()}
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
		out.Remedy = "unkai attach " + strings.Join(manualNodes, " ")
	default:
		out.Remedy = "unkai rebalance"
	}
	return out
}

// DescribeRetired explains the state of a retired node. See FaultTolerance.HandoffPending.
func (ft *FaultTolerance) DescribeRetired(id string) string {
	text := "node " + id + " stores no buckets. If it returns, it hands off its writes to always-writable keys and leaves. " +
		"Until then, tombstones of such keys use space"
	if ft.Managers.Spare < 0 { // A detach needs a majority of the managers
		return text
	}
	return text + ". If its disk is lost, run 'unkai detach " + id + " --disk-lost'"
}
