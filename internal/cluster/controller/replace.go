package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// With auto-replace on, the leader replaces a dead node. The leader acts only on a single failure, because several
// may be a network partition. See docs/decisions/topology.md#jobs.

// replaceDeadNode starts a job that re-replicates a dead node's buckets, either to a spare or to
// the remaining nodes.
func (ctl *Controller) replaceDeadNode(ctx context.Context, top *topology.Topology) {
	if c, loads, ok := ctl.planReplacement(ctx, top); ok {
		ctl.cfg.Log.Warn("automatically replacing a dead node",
			"change", string(c.Kind), "nodes", api.FormatNodeIDs(c.Nodes),
			"silent_for", time.Since(ctl.unreachableSince[c.Nodes[0]]).Round(time.Second))
		ctl.startAutoJob(ctx, top, c, loads)
	}
}

// deadNodes returns the attached nodes that have been unreachable for longer than the auto-replace
// delay. It returns nil if auto-replace is off.
func (ctl *Controller) deadNodes(top *topology.Topology) []kv.NodeID {
	if top.AutoReplaceAfter == 0 {
		return nil
	}
	return slices.DeleteFunc(ctl.unreachableFor(top, ctl.autoReplaceDelay(top)), func(id kv.NodeID) bool {
		m, _ := top.Node(id)
		return m.State != topology.Attached
	})
}

// autoReplaceDelay returns how long a node may be unreachable before it is treated as dead. A topology from before
// 0.2.0 can have a delay that is short enough to mistake a stall or restart for a failure.
func (ctl *Controller) autoReplaceDelay(top *topology.Topology) time.Duration {
	return max(time.Duration(top.AutoReplaceAfter)*time.Millisecond, ctl.cfg.MinAutoReplace)
}

// planReplacement returns the change that replaces a dead node. It requires that exactly one node
// is dead, no other node reaches it, and the receivers have enough free space.
func (ctl *Controller) planReplacement(
	ctx context.Context, top *topology.Topology,
) (topology.Change, []topology.NodeLoad, bool) {
	dead := ctl.deadNodes(top)
	if len(dead) == 0 {
		ctl.replaceBlocked = ""
		ctl.refreshSpareChoice(ctx, top)
		return topology.Change{}, nil, false
	}
	if !ctl.replaceCooldown.isOver() {
		return topology.Change{}, nil, false
	}
	defer ctl.replaceCooldown.recordAttempt(time.Now())
	loads := ctl.cfg.Nodes.FetchLoads(ctx, top)
	err := ctl.confirmSingleFailure(top, dead, loads)
	if err == nil {
		var c topology.Change
		if c, err = ctl.planReplaceOrDetach(top, dead[0], loads); err == nil {
			ctl.replaceBlocked = ""
			return c, loads, true
		}
	}
	if ctl.replaceBlocked != err.Error() {
		ctl.replaceBlocked = err.Error()
		ctl.cfg.Log.Warn("cannot replace a dead node automatically", "node", dead[0].String(), "err", err,
			"hint", "restart the node, or run 'unkai replace OLD NEW' or 'unkai detach NODE'")
	}
	return topology.Change{}, nil, false
}

// confirmSingleFailure returns an error unless exactly one node has failed and no node reaches it. loads is indexed
// like top.Nodes.
func (ctl *Controller) confirmSingleFailure(
	top *topology.Topology, dead []kv.NodeID, loads []topology.NodeLoad,
) error {
	for i, l := range loads {
		switch m := top.Nodes[i]; {
		case l.Alive || slices.Contains(dead, m.ID):
		case m.State == topology.Recognised && ctl.jobAbandonedFor(top, m.ID) != nil:
			// This empty node was up when a job started, and its failure cancelled that job. It was therefore up
			// when the other node was found dead, or it failed separately.
		case slices.Contains(top.HandoffPending(), m.ID):
			// This node is retired: its buckets have already moved to others.
		case m.State == topology.Recognised:
			return fmt.Errorf("node %v, which is empty, is also unreachable; restart it or run 'unkai detach'", m.ID)
		default:
			return fmt.Errorf("node %v is also unreachable; an operator must handle multiple failures", m.ID)
		}
	}
	if len(dead) > 1 {
		return fmt.Errorf("%d nodes are down; an operator must handle multiple failures", len(dead))
	}
	switch witness := ctl.findWitness(top, loads, dead[0]); witness {
	case 0:
		return nil
	case dead[0]:
		return errors.New("the node has just responded")
	default:
		return fmt.Errorf("node %v can still reach it", witness)
	}
}

// planReplaceOrDetach replaces the dead node with a spare if possible, because no other bucket
// moves then. Otherwise it detaches the node, which spreads its buckets over the remaining nodes.
func (ctl *Controller) planReplaceOrDetach(
	top *topology.Topology, dead kv.NodeID, loads []topology.NodeLoad,
) (topology.Change, error) {
	c, reasons := ctl.pickSpare(top, dead, loads)
	if c.Kind != "" {
		return c, nil
	}
	c = topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{dead}}
	if remaining := len(top.AttachedNodes()) - 1; remaining < top.N {
		reasons = append(reasons, fmt.Sprintf("only %d nodes would remain, too few for %d replicas of each key",
			remaining, top.N))
	} else if c, err := checkReplacement(top, c, loads); err != nil {
		reasons = append(reasons, err.Error())
	} else {
		return c, nil
	}
	for _, m := range top.Nodes {
		if m.State == topology.Recognised && m.ManualAttach && ctl.cfg.Nodes.IsReachable(m.ID) {
			reasons = append(reasons, fmt.Sprintf("node %v is empty but has --attach manual; run 'unkai replace %v %v'",
				m.ID, dead, m.ID))
		}
	}
	return topology.Change{}, errors.New(strings.Join(reasons, "; "))
}

// spareChoice records the spare that was picked to replace a dead node.
// The forecast (buildForecasts) uses it to show operators the planned replacement in the status.
type spareChoice struct {
	dead, spare kv.NodeID // spare is 0 if no candidate is suitable
	candidates  []kv.NodeID
	at          time.Time
}

// pickSpare returns the change that replaces dead with the first suitable spare, or else the reason
// against each. It records the choice, so that the forecast matches the action.
func (ctl *Controller) pickSpare(
	top *topology.Topology, dead kv.NodeID, loads []topology.NodeLoad,
) (topology.Change, []string) {
	var reasons []string
	ctl.choice = spareChoice{dead: dead, candidates: ctl.spareNodes(top, dead), at: time.Now()}
	for _, spare := range ctl.choice.candidates {
		c := topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{dead, spare}}
		c, err := checkReplacement(top, c, loads)
		if err == nil {
			ctl.choice.spare = spare
			return c, nil
		}
		reasons = append(reasons, fmt.Sprintf("node %v cannot replace it: %v", spare, err))
	}
	return topology.Change{}, reasons
}

// spareRefreshInterval is how often the spare is picked again while the candidates stay the same.
// Each pick requests the loads of the nodes, which is too costly for every poll.
const spareRefreshInterval = 10 * time.Second

// refreshSpareChoice picks a spare for the forecast while exactly one node is unreachable.
func (ctl *Controller) refreshSpareChoice(ctx context.Context, top *topology.Topology) {
	dead := ctl.soleUnreachableNode(top)
	if dead == 0 || len(ctl.spareNodes(top, dead)) == 0 {
		ctl.choice = spareChoice{}
		return
	}
	isSameChoice := dead == ctl.choice.dead && slices.Equal(ctl.choice.candidates, ctl.spareNodes(top, dead))
	if isSameChoice && time.Since(ctl.choice.at) < spareRefreshInterval {
		return
	}
	ctl.pickSpare(top, dead, ctl.cfg.Nodes.FetchLoads(ctx, top))
}

// spareNodes returns the nodes that are waiting to be attached automatically. Those in the dead
// node's zone come first.
func (ctl *Controller) spareNodes(top *topology.Topology, dead kv.NodeID) (out []kv.NodeID) {
	old, _ := top.Node(dead)
	zoneDistance := map[kv.NodeID]int{} // never iterated
	for _, m := range top.Nodes {
		if since, ok := ctl.joinedAt[m.ID]; ok && time.Since(since) >= minAttachDelay {
			out = append(out, m.ID)
			if m.Zone != old.Zone {
				zoneDistance[m.ID] = 1
			}
		}
	}
	slices.SortStableFunc(out, func(a, b kv.NodeID) int { return cmp.Compare(zoneDistance[a], zoneDistance[b]) })
	return out
}

// checkReplacement returns an error if c is unsafe to start automatically, and otherwise c without
// full receivers.
// A negative tolerance means that some keys are unavailable. A shortfall means that c leaves buckets in fewer
// failure domains than the write quorum.
func checkReplacement(top *topology.Topology, c topology.Change, loads []topology.NodeLoad) (topology.Change, error) {
	c, plan, err := planWithoutFullNodes(top, c, loads)
	switch {
	case err != nil:
		return c, err
	case plan.Tolerance.Before < 0 || plan.Tolerance.During < 0:
		return c, fmt.Errorf("%d buckets have lost too many replicas to be copied", plan.WaitingBuckets)
	case plan.Tolerance.After < 0 || plan.BlockedBuckets > 0:
		return c, errors.New("some buckets would have no quorum afterwards")
	case plan.Shortfall.Buckets > 0: // an unreachable zone may only be partitioned
		return c, errors.New(plan.DescribeShortfall())
	case len(plan.NoSpace) > 0:
		return c, fmt.Errorf("node %v has too little free space for the data it would receive", plan.NoSpace[0])
	}
	return c, nil
}
