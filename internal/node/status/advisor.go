package status

import (
	"slices"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/core/topology"
)

// connectSeconds is how long a starting node may take to reach the others.
const connectSeconds = 2

// Advisor chooses the operator's next step after a failure. Set all fields.
type Advisor struct {
	Members    *membership.Membership
	Recovery   *recovery.Participant
	KeptStores func() []string
}

func (a *Advisor) advise(s *api.Status) api.RecoveryAdvice {
	kept := a.KeptStores()
	step := a.Recovery.NextStep()
	if step == nil {
		step = a.chooseNextStep(s, kept)
	}
	if step != nil {
		step.GivesUp = a.addAddresses(step.GivesUp)
	}
	return api.RecoveryAdvice{NextStep: step, KeptStores: kept, CancelledRecovery: a.Recovery.LastCancelled()}
}

func (a *Advisor) chooseNextStep(s *api.Status, kept []string) *api.NextStep {
	top := a.Members.KnownTopology()
	if top == nil {
		return &api.NextStep{Text: "wait for this node to join; if it does not, run 'unkai status' at a node that has data"}
	}
	if !s.Ready && s.Uptime < connectSeconds {
		return &api.NextStep{Text: "wait for this node to start"}
	}
	isRunning := a.Recovery.IsConnected
	if s.Ready {
		isRunning = a.Members.IsReachable
	}
	situation := api.Situation{
		FaultTolerance: s.FaultTolerance,
		DataLoss:       s.DataLoss,
		HasJob:         top.Job != nil,
		Forecasts:      s.Forecasts,
		Self:           s.Node,
		KeptStores:     kept,
	}
	if !s.Ready || len(s.FaultTolerance.Unreachable) > 0 { // A node that is starting needs no operator.
		faults := a.Members.StoreFaults()
		isUp := func(id unkai.NodeID) bool { return isRunning(id) && faults[id].Damage == "" }
		situation.FaultTolerance = api.NewFaultTolerance(top, isUp, a.Members.IsFull, faults)
	}
	if down := situation.DownNodes(); a.Members.IsQuarantined() && len(down) > 0 {
		return api.NewRecoverStep(down, situation.HandoffPending)
	}
	attached := 0
	for _, n := range top.Nodes {
		switch {
		case n.State == topology.Attached && isRunning(n.ID):
			attached++
		case n.State != topology.Recognised:
		case isRunning(n.ID):
			situation.Spare = append(situation.Spare, n.ID.String())
		default:
			situation.Unattached = append(situation.Unattached, n.ID.String())
		}
	}
	situation.LacksNodes = attached < top.N
	situation.HasShrunk = s.Ready && top.Recovery.Number > 0 && len(top.Removed) > 0
	step := situation.ChooseNextStep()
	if step == nil && len(s.HintLoss) > 0 {
		return &api.NextStep{Text: "check the disk of each node that has lost hints, and then accept the loss", Command: api.AcknowledgeCommand}
	}
	if step == nil && len(s.NodeHealth.Impaired) > 0 {
		return &api.NextStep{Text: "fix the cause on each impaired node; see docs/TROUBLESHOOTING.md#a-node-is-impaired"}
	}
	if step == nil && len(s.NodeHealth.Slow) > 0 {
		return &api.NextStep{Text: "remove the cause on the slow node; if that is impossible, stop the node and replace it"}
	}
	if step == nil && s.FaultTolerance != nil && len(s.FaultTolerance.Unreachable) > 0 {
		return &api.NextStep{Text: "wait for the nodes that are starting or stopping"}
	}
	return step
}

// addAddresses returns a copy of nodes with the addresses at which they may still be running.
func (a *Advisor) addAddresses(nodes []api.RecoveryNode) []api.RecoveryNode {
	addresses, isReused := map[string]string{}, map[string]bool{}
	for id, address := range a.Members.Addresses() {
		addresses[id.String()] = address.Peer
		isReused[address.Peer] = isReused[address.Peer] || a.Recovery.IsConnected(id)
	}
	nodes = slices.Clone(nodes)
	for i := range nodes {
		n := &nodes[i]
		if n.Peer = addresses[n.Node]; n.Peer != "" && !isReused[n.Peer] && !a.Recovery.IsRestoring() {
			n.Unchecked = []string{n.Peer}
		}
	}
	return nodes
}
