package api

import (
	"fmt"
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// UnderReplication describes the buckets that have lost a replica which is not yet replaced. Their
// fault tolerance is reduced.
type UnderReplication struct {
	Buckets int `json:"buckets"`
	// Remedy is the command that restores the replicas, or what the operator should wait for.
	Remedy string `json:"remedy"`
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
		if n.State == topology.Recognised && isAlive(n.ID) {
			if willAutoAttach = willAutoAttach || !n.ManualAttach; n.ManualAttach {
				manualNodes = append(manualNodes, n.ID.String())
			}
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

// DamageAdvice is the next step for a node whose store is damaged, missing or outdated.
const DamageAdvice = "put the files back and restart the node, start the other replicas, or run 'unkai recover'; see docs/RECOVERY.md"

const lostBucketsAdvice = "run 'unkai recover', which shows the data loss before it changes anything; see docs/RECOVERY.md"

// downNodesAdvice returns the advice for nodes that a quorum or the managers' majority needs.
func downNodesAdvice(down []string) string {
	const maxListed = 8
	list := "NODE,…"
	if len(down) > 0 && len(down) <= maxListed {
		list = strings.Join(down, ",")
	}
	return "restart the nodes that are down with their data; if they are permanently lost, run 'unkai recover --lost " + list + "'; see docs/RECOVERY.md"
}

func (ft *FaultTolerance) corruptionAdvice() string {
	switch {
	case ft.CorruptBuckets > 0:
		return fmt.Sprintf("%d buckets have too few intact replicas, so keep every store; if this persists, put the files back and restart, or run 'unkai recover'; see docs/RECOVERY.md", ft.CorruptBuckets)
	case len(ft.Unreachable) > 0:
		return "keep the store; the records are restored automatically once their other replicas are up"
	}
	return "wait for the records to be restored from other replicas; if this persists, see docs/RECOVERY.md#records-are-corrupt"
}

// DescribeRetired explains the state of a node in HandoffPending.
func (ft *FaultTolerance) DescribeRetired(id string) string {
	text := "node " + id + " stores no buckets. If it returns, it hands off its writes to always-writable keys and leaves. " +
		"Until then, tombstones of such keys use space"
	if ft.Managers.Spare < 0 {
		return text
	}
	return text + ". If its disk is lost, run 'unkai detach " + id + " --disk-lost'"
}
