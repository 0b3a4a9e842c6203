package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// attachAfter is how long nodes that joined are waited for at least, so that several become one change,
// and attachEach how much longer for each when they are many: a machine that starts hundreds is slow.
const (
	attachAfter = 2 * time.Second
	attachEach  = 40 * time.Millisecond
)

// waitForMore is how long another one is waited for when so many have joined.
func waitForMore(joined int) time.Duration {
	return max(attachAfter, time.Duration(joined)*attachEach)
}

// attach gives nodes that have joined their share, when no other has come for a
// while and it can do no harm.
func (s *Controller) attach(ctx context.Context, top *topology.Topology) bool {
	c, loads, ok := s.attachment(ctx, top)
	return ok && s.begin(ctx, top, c, loads)
}

// attachment is the change that does, when its time has come.
func (s *Controller) attachment(ctx context.Context, top *topology.Topology) (topology.Change, []topology.NodeLoad, bool) {
	now := time.Now()
	var ready []unkai.NodeID
	latest := time.Time{}
	for _, m := range top.Nodes {
		if m.State != topology.Recognised || m.ManualAttach || !s.cfg.Nodes.IsReachable(m.ID) {
			delete(s.joined, m.ID)
			continue
		}
		since, ok := s.joined[m.ID]
		if !ok {
			since = now
			s.joined[m.ID] = now
		}
		if since.After(latest) {
			latest = since
		}
		ready = append(ready, m.ID)
	}
	if len(ready) == 0 {
		s.waiting = ""
		return topology.Change{}, nil, false
	}
	if now.Sub(latest) < waitForMore(len(ready)) {
		return topology.Change{}, nil, false
	}
	c := topology.Change{Kind: topology.KindAttach, Nodes: ready}
	if !s.join.over() {
		return c, nil, false
	}
	defer s.join.start(time.Now())
	c, loads, err := s.mayAttach(ctx, top, c)
	if err != nil {
		if s.waiting != err.Error() {
			s.waiting = err.Error()
			s.cfg.Log.Warn("cannot attach new nodes automatically yet", "node", ready[0].String(), "err", err,
				"hint", "run 'unkai plan attach NODE' to see what prevents it")
		}
		return c, nil, false
	}
	s.waiting = ""
	return c, loads, true
}

// mayAttach says why nodes must not get a share by themselves. With a node away
// they must not: some buckets would leave a replica that is alive for a new one,
// and be without a quorum should that go too, as one does that starts anew every
// half minute. Others that are full need not get anything.
func (s *Controller) mayAttach(ctx context.Context, top *topology.Topology, c topology.Change) (topology.Change, []topology.NodeLoad, error) {
	for _, m := range top.AttachedNodes() {
		if !s.cfg.Nodes.IsReachable(m.ID) {
			return c, nil, fmt.Errorf("node %v is unreachable, and moving buckets off live replicas now would risk their quorum; restart, "+
				"detach or replace that node, or run 'unkai attach'", m.ID)
		}
	}
	loads := s.cfg.Nodes.FetchLoads(ctx, top)
	c, plan, err := excludingFull(top, c, loads)
	switch {
	case err != nil:
		return c, nil, err
	case plan.BlockedBuckets > 0:
		return c, nil, fmt.Errorf("%d buckets cannot move until more of their new replicas are up", plan.BlockedBuckets)
	case len(plan.NoSpace) > 0:
		return c, nil, fmt.Errorf("node %v has too little free space for the data it would receive", plan.NoSpace[0])
	}
	return c, loads, nil
}

// excludingFull is a change in which nodes get nothing that have no room for it and that it is not
// about, as far as others can take it, and its plan. A bucket that goes to one of them need
// not keep all others from going where they should.
func excludingFull(top *topology.Topology, c topology.Change, loads []topology.NodeLoad) (topology.Change, topology.Plan, error) {
	for {
		plan, err := top.Plan(c, loads)
		if err != nil || len(plan.NoSpace) == 0 || slices.ContainsFunc(plan.NoSpace, func(id unkai.NodeID) bool {
			return slices.Contains(c.Nodes, id) || slices.Contains(c.FullNodes, id)
		}) {
			return c, plan, err
		}
		c.FullNodes = slices.Concat(c.FullNodes, plan.NoSpace)
	}
}
