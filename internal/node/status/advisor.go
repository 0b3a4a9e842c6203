package status

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/verdict"
)

// connectSeconds is how long a starting node may take to reach the others.
// Until then the Advisor advises waiting, because healthy peers would appear to be down.
const connectSeconds = 2

// Advisor chooses the operator's next step after a failure. Set all fields. 'unkai status' prints that
// step. A running recovery has its own step. Otherwise the Advisor describes the cluster in an
// verdict.Situation, which selects one.
type Advisor struct {
	Members  *membership.Membership
	Recovery *recovery.Participant
	// ReplacedStores returns the directories of replaced stores, which the operator has not deleted yet.
	ReplacedStores func() []string
}

// advise returns the step for nodes that are down or have lost data, or nil. isUrgent means that the step precedes
// every other, because a recovery runs or this node waits for its peers.
func (a *Advisor) advise(s *api.Status) (step *api.NextStep, isUrgent bool) {
	step = a.Recovery.NextStep()
	isUrgent = step != nil || !s.Ready
	if step == nil {
		step = a.chooseNextStep(s)
	}
	if step != nil {
		step = new(*step) // A recovery shares its step
		step.GivesUp = a.addAddresses(step.GivesUp)
	}
	return step, isUrgent
}

// chooseNextStep returns the most urgent step while no recovery runs, or nil if none is needed.
// A recovery merges the records of the surviving nodes after a disaster. A quarantined node waits for a peer to
// confirm that its data directory is current.
func (a *Advisor) chooseNextStep(s *api.Status) *api.NextStep {
	top := a.Members.KnownTopology()
	if top == nil {
		return &api.NextStep{
			Text: "wait for this node to join; if it does not, run 'unkai status' at a node that has data",
		}
	}
	if advice := a.Members.QuarantineAdvice(); advice != "" {
		return &api.NextStep{Text: advice}
	}
	if !s.Ready && s.Uptime < connectSeconds {
		return &api.NextStep{Text: "wait for this node to start"}
	}
	if seeds := a.Members.ListNewSeeds(); len(seeds) > 0 && a.Members.IsQuarantined() {
		return &api.NextStep{Text: "start the nodes at " + humanize.ShortList(seeds) +
			"; if this node is the only member, remove them from --join and restart it"}
	}
	// Both functions include nodes that run but do not serve. IsReachable excludes those that gossip has declared dead.
	isRunning := a.Recovery.IsConnected
	if s.Ready {
		isRunning = a.Members.IsReachable
	}
	situation := verdict.Situation{
		FaultTolerance: s.FaultTolerance,
		DataLoss:       s.DataLoss,
		HasJob:         top.Job != nil,
		Forecasts:      s.Forecasts,
		Self:           s.Node,
		ReplacedStores: s.ReplacedStores,
	}
	if s.Job != nil {
		situation.Job = *s.Job
	}
	// Recompute with starting nodes counted as up, because they need no operator. s.FaultTolerance may be nil
	// unless s.Ready is set.
	if !s.Ready || len(s.FaultTolerance.Unreachable) > 0 {
		faults := a.Members.StoreFaults()
		isUp := func(id kv.NodeID) bool { return isRunning(id) && faults[id].Damage == "" }
		situation.FaultTolerance = verdict.NewFaultTolerance(top, isUp, a.Members.IsFull, faults)
	}
	if down := situation.DownNodes(); a.Members.IsQuarantined() && len(down) > 0 {
		// HandoffPending is a field of FaultTolerance. It lists the unreachable nodes whose buckets have moved.
		return verdict.NewRecoverStep(down, situation.HandoffPending)
	}
	attached := 0
	situation.Names = map[string]string{}
	for _, n := range top.Nodes {
		situation.Names[n.ID.String()] = nameNode(a.Members, n.ID)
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
	situation.HasShrunk = s.Ready && top.Recovery.Number > 0 && len(top.Removed) > 0
	if step := situation.ChooseNextStep(); step != nil {
		return step
	}
	switch {
	case len(s.HintLoss) > 0:
		return &api.NextStep{
			Text:    "check the disk of each node that has lost hints, and then accept the loss",
			Command: api.AcknowledgeCommand,
		}
	case s.FaultTolerance != nil && len(s.FaultTolerance.DownNodes()) > 0:
		return &api.NextStep{Text: "wait for the nodes that are starting or stopping"}
	}
	return nil
}

// addAddresses returns a copy of nodes with the addresses at which they may still be running.
// The CLI dials the Unchecked addresses before it advises giving those nodes up, because this node may be
// partitioned from them. A restoring node lists no such addresses. It connects only to nodes that run on snapshots.
func (a *Advisor) addAddresses(nodes []api.RecoveryNode) []api.RecoveryNode {
	addresses := map[string]string{}
	isReused := map[string]bool{} // By address: a connected node has it now
	for id, address := range a.Members.Addresses() {
		addresses[id.String()] = address.Peer
		isReused[address.Peer] = isReused[address.Peer] || a.Recovery.IsConnected(id)
	}
	nodes = slices.Clone(nodes)
	for i := range nodes {
		n := &nodes[i]
		n.Peer = addresses[n.Node]
		if n.Peer != "" && !isReused[n.Peer] && !a.Recovery.IsRestoring() {
			n.Unchecked = []string{n.Peer}
		}
	}
	return nodes
}
