package membership

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// A node normally sends heartbeats to only a few peers per heartbeat round, so their cost does not grow with the
// cluster. A small cluster sends urgent status changes to all peers in the next heartbeat round. Store faults and
// most forecasts go directly to all peers in a cluster of any size. Addresses and epochs spread from node to node.
//
// A small cluster has at most maxSmallCluster nodes. Each heartbeat in flight takes one of peer.MaxConcurrent slots.
const (
	fullHeartbeatsPerRound = 2
	heartbeatsPerRound     = 4
)

// heartbeatDue reports whether the i-th of n peers gets a heartbeat in a heartbeat round, and whether that
// heartbeat includes all addresses. Two windows move over the peers, half of the list apart. The peers in the first
// one get full heartbeats.
func heartbeatDue(i, n, round int) (isDue, isFull bool) {
	isFull = (i+fullHeartbeatsPerRound*round)%n < fullHeartbeatsPerRound
	isDue = n <= heartbeatsPerRound || isFull ||
		(i+n/2+fullHeartbeatsPerRound*round)%n < heartbeatsPerRound-fullHeartbeatsPerRound
	return isDue, isFull
}

// In a large cluster, gossip carries status changes. A node sends one heartbeat per heartbeat round, to its gossip
// targets in turn, and includes all addresses in one of fullHeartbeatCycles passes. Forecasts and store faults go
// to all nodes, spread over about forecastRounds heartbeat rounds.
const (
	fullHeartbeatCycles = 16
	forecastRounds      = 5
)

// searchRounds is the number of heartbeat rounds between two searches for unreachable members.
const searchRounds = 4

// seedCheckFactor returns how many times less often the nodes of a large cluster check the --join
// addresses. All nodes have the same ones, and would otherwise keep an overloaded seed from recovering.
func seedCheckFactor(nodes int) int {
	if nodes <= maxSmallCluster {
		return 1
	}
	return nodes / 4
}

// isSearchDue reports whether a node searches the addresses at which its unreachable peers may be.
func isSearchDue(self kv.NodeID, reachable, peers, round int) bool {
	if reachable == peers && peers > 0 { // a single node may have been meant to join another cluster
		return false
	}
	factor := seedCheckFactor(peers + 1)
	if 2*reachable < peers { // the others may not search on this node's behalf
		factor = 1
	}
	// The node searches once in searchRounds*factor heartbeat rounds. Its ID selects which, to spread the searches.
	return round%(searchRounds*factor) == searchRounds*int(uint64(self)%uint64(factor))
}

type plannedHeartbeat struct {
	to   kv.NodeID
	full bool
}

// planHeartbeats returns the heartbeats of one heartbeat round in a large cluster. One goes to a gossip target. The
// rest go to a part of the others if toAll is set, and otherwise to a part of the nodes with faults.
func (hb *Heartbeater) planHeartbeats(others []kv.NodeID, round int, toAll bool) (out []plannedHeartbeat) {
	if targets := hb.gossiper.gossipTargets(); len(targets) > 0 {
		out = append(out, plannedHeartbeat{targets[round%len(targets)], round/len(targets)%fullHeartbeatCycles == 0})
	}
	if !toAll {
		others = hb.live.faultyPeers()
	}
	n := min((len(others)+forecastRounds-1)/forecastRounds, peer.MaxConcurrent-1) // each needs a free slot
	for i := range n {
		out = append(out, plannedHeartbeat{to: others[(round*n+i)%len(others)]})
	}
	return out
}

// concernsAllPeers reports whether h has changing content that every peer needs.
// Forecasts are the automatic attaches and replacements that the leader of the managers plans.
func (h *heartbeat) concernsAllPeers() bool {
	return len(h.Forecasts) > 0 || h.hasFaults()
}

func (h *heartbeat) hasFaults() bool { return !h.Faults.IsZero() }

// needsBroadcast is like concernsAllPeers, for a large cluster. It omits the attaches that will start
// within seconds. While the cluster forms, the leader would send a list of all nodes to all nodes.
func (h *heartbeat) needsBroadcast() bool {
	isLasting := func(f api.Forecast) bool { return f.Action != "attach" || f.BlockedReason != "" }
	return slices.ContainsFunc(h.Forecasts, isLasting) || h.hasFaults()
}

// rotatedIndex returns the k-th of n peers to visit in a heartbeat round. Each heartbeat round starts where the
// previous one ran out of slots, because the leader's forecasts are due for all peers in every heartbeat round.
func rotatedIndex(k, n, round int) int { return (k + round*peer.MaxConcurrent) % n }

// sentStatus is the urgent part of this node's status, as sent to one process of a peer. A peer that restarts
// therefore receives the status again.
type sentStatus struct {
	peerBootID        uint64
	serving, stopping bool
	storeFull         bool
	hasForecasts      bool
}

func (h *heartbeat) toSentStatus(bootID uint64) sentStatus {
	return sentStatus{
		peerBootID:   bootID,
		serving:      h.Serving,
		stopping:     h.Stopping,
		storeFull:    h.StoreFull,
		hasForecasts: len(h.Forecasts) > 0,
	}
}

func (t *peerTable) recordSent(id kv.NodeID, n sentStatus) {
	t.updatePeer(id, func(p *peerState) { p.lastSent = [2]sentStatus{n, p.lastSent[0]} })
}

// needsStatus reports whether a reachable peer may have an outdated status of this node. Each status is sent twice,
// because a delayed earlier message may overwrite the first. Forecasts and store faults keep changing, so they are
// exchanged in every heartbeat round.
func (l *liveness) needsStatus(id kv.NodeID, h *heartbeat) bool {
	bootID := l.network.BootID(id)
	n := h.toSentStatus(bootID)
	p := l.peers.get(id)
	return bootID != 0 && (h.concernsAllPeers() || !p.faults.IsZero() || p.lastSent != [2]sentStatus{n, n})
}
