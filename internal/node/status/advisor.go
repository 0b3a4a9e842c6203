package status

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/verdict"
)

// This file chooses the operator's next step after a failure, which 'unkai status' prints. A running recovery has its
// own step. Otherwise a verdict.Situation, which describes the cluster, selects one.

// connectSeconds is how long a starting node may take to reach the others.
// Until then the advice is to wait, because healthy peers would appear to be down.
const connectSeconds = 2

// advise returns the step for nodes that are down or have lost data, or nil. isUrgent means that the step precedes
// every other, because a recovery runs or this node waits for its peers.
func (s *Reporter) advise(status *api.Status) (step *api.NextStep, isUrgent bool) {
	step = s.Recovery.NextStep()
	isUrgent = step != nil || !status.Ready
	if step == nil {
		step = s.chooseNextStep(status)
	}
	if step != nil {
		step = new(*step) // A recovery shares its step
		step.GivesUp = s.addAddresses(step.GivesUp)
	}
	return step, isUrgent
}

// chooseNextStep returns the most urgent step while no recovery runs, or nil if none is needed.
// A recovery merges the records of the surviving nodes after a disaster. A quarantined node waits for a peer to
// confirm that its data directory is current.
func (s *Reporter) chooseNextStep(status *api.Status) *api.NextStep {
	top := s.Members.KnownTopology()
	if top == nil {
		return &api.NextStep{
			Text: "wait for this node to join; if it does not, run 'unkai status' at a node that has data",
		}
	}
	if advice := s.Members.QuarantineAdvice(); advice != "" {
		return &api.NextStep{Text: advice}
	}
	if !status.Ready && status.Uptime < connectSeconds {
		return &api.NextStep{Text: "wait for this node to start"}
	}
	if seeds := s.Members.ListNewSeeds(); len(seeds) > 0 && s.Members.IsQuarantined() {
		return &api.NextStep{Text: "start the nodes at " + humanize.ShortList(seeds) +
			"; if this node is the only member, remove them from --join and restart it"}
	}
	// Both functions include nodes that run but do not serve. IsReachable excludes those that gossip has declared dead.
	isRunning := s.Recovery.IsConnected
	if status.Ready {
		isRunning = s.Members.IsReachable
	}
	situation := verdict.Situation{
		FaultTolerance: status.FaultTolerance,
		DataLoss:       status.DataLoss,
		HasJob:         top.Job != nil,
		Forecasts:      status.Forecasts,
		Self:           status.Node,
		ReplacedStores: status.ReplacedStores,
	}
	if status.Job != nil {
		situation.Job = *status.Job
	}
	// Recompute with starting nodes counted as up, because they need no operator. status.FaultTolerance may be nil
	// unless status.Ready is set.
	if !status.Ready || len(status.FaultTolerance.Unreachable) > 0 {
		faults := s.Members.StoreFaults()
		isUp := func(id kv.NodeID) bool { return isRunning(id) && faults[id].Damage == "" }
		situation.FaultTolerance = verdict.NewFaultTolerance(top, isUp, s.Members.IsFull, faults)
	}
	if down := situation.DownNodes(); s.Members.IsQuarantined() && len(down) > 0 {
		// HandoffPending is a field of FaultTolerance. It lists the unreachable nodes whose buckets have moved.
		return verdict.NewRecoverStep(down, situation.HandoffPending)
	}
	attached := 0
	situation.Names = map[string]string{}
	for _, n := range top.Nodes {
		situation.Names[n.ID.String()] = s.NodeAddress(n.ID)
		switch {
		case n.State == topology.Attached && isRunning(n.ID):
			attached++
		case n.State != topology.Recognised:
			// Only a member that has no data and waits to be attached can be a spare.
		case isRunning(n.ID):
			situation.Spare = append(situation.Spare, n.ID.String())
		default:
			situation.Unattached = append(situation.Unattached, n.ID.String())
		}
	}
	// ChooseNextStep advises adding nodes if a recovered cluster has lost members and has fewer than N running.
	situation.LacksNodes = attached < top.N
	situation.HasShrunk = status.Ready && top.Recovery.Number > 0 && len(top.Removed) > 0
	if step := situation.ChooseNextStep(); step != nil {
		return step
	}
	switch {
	case len(status.HintLoss) > 0:
		return &api.NextStep{
			Text:    "check the disk of each node that has lost hints, and then accept the loss",
			Command: api.AcknowledgeCommand,
		}
	case status.FaultTolerance != nil && len(status.FaultTolerance.DownNodes()) > 0:
		return &api.NextStep{Text: "wait for the nodes that are starting or stopping"}
	}
	return nil
}

// addAddresses returns a copy of nodes with the addresses at which they may still be running.
// The CLI dials the Unchecked addresses before it advises giving those nodes up, because this node may be
// partitioned from them. A restoring node lists no such addresses. It connects only to nodes that run on snapshots.
func (s *Reporter) addAddresses(nodes []api.RecoveryNode) []api.RecoveryNode {
	addresses := map[string]string{}
	isReused := map[string]bool{} // By address: a connected node has it now
	for id, address := range s.Members.Addresses() {
		addresses[id.String()] = address.Peer
		isReused[address.Peer] = isReused[address.Peer] || s.Recovery.IsConnected(id)
	}
	nodes = slices.Clone(nodes)
	for i := range nodes {
		n := &nodes[i]
		n.Peer = addresses[n.Node]
		if n.Peer != "" && !isReused[n.Peer] && !s.Recovery.IsRestoring() {
			n.Unchecked = []string{n.Peer}
		}
	}
	return nodes
}
