package controller

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// rereplicate fills the places that incarnations which have passed left in sets and that no
// job fills any more, when everybody is there and more may fail afterwards. It also
// gives all the rest of their share where the cluster itself has cancelled a job.
func (s *Controller) rereplicate(ctx context.Context, top *topology.Topology) bool {
	c, loads, ok := s.rereplication(ctx, top)
	if ok && !s.begin(ctx, top, c, loads) {
		s.looked, ok = 0, false // it will be tried again
	}
	return ok
}

// rereplication is the change that does, if there is one.
func (s *Controller) rereplication(ctx context.Context, top *topology.Topology) (c topology.Change, loads []topology.NodeLoad, ok bool) {
	if s.looked == top.Epoch || !s.overview(top).underReplicated && !cutShort(top) {
		return c, nil, false
	}
	if j := lastJob(top); j != nil && j.Auto && j.Kind == topology.KindRebalance && j.Outcome == topology.JobCancelled && !j.IsAutoCancelled() {
		return c, nil, false // an operator does not want it
	}
	if slices.ContainsFunc(top.Nodes, func(m topology.Node) bool {
		if m.State == topology.Recognised {
			return !m.ManualAttach && s.givenUp(top, m.ID) == nil // it will be attached
		}
		return !s.cfg.Nodes.IsReachable(m.ID) && !slices.Contains(top.HandoffPending(), m.ID)
	}) {
		return c, nil, false
	}
	if !s.fill.over() {
		return c, nil, false
	}
	defer s.fill.start(time.Now())
	c.Kind = topology.KindRebalance
	loads = s.cfg.Nodes.FetchLoads(ctx, top)
	if slices.ContainsFunc(topology.UnreachableNodes(loads), func(id unkai.NodeID) bool {
		m, _ := top.Node(id)
		return m.State != topology.Recognised && !slices.Contains(top.HandoffPending(), id)
	}) {
		return c, nil, false // it is asked again
	}
	s.looked = top.Epoch
	c, plan, err := excludingFull(top, c, loads)
	if err == nil && len(plan.NoSpace) > 0 {
		s.looked = 0 // somebody may make room
	}
	better := plan.ToleranceAfter > plan.ToleranceBefore || cutShort(top) && plan.ToleranceAfter >= plan.ToleranceBefore && plan.Size.Replicas > 0
	if err != nil || !better || plan.BlockedBuckets > 0 || len(plan.NoSpace) > 0 {
		return c, nil, false
	}
	return c, loads, true
}
