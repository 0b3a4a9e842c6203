package controller

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// seekEvery is how often all nodes are asked whether one of them reaches a node that others
// are taking the place of.
const seekEvery = time.Second

// cancelReplacement cancels the job that has begun for the death of a node, when that one is
// back. It reports whether nothing else may be done: while the cancellation is not decided, the
// job must not go on either.
func (s *Controller) cancelReplacement(ctx context.Context, top *topology.Topology) bool {
	id := top.AutoReplacedNode()
	if id == 0 || !s.back(ctx, top, id) {
		return false
	}
	gone := s.gone(top)
	if _, err := top.CancelAutoReplace(gone...); err != nil {
		return false // nobody else has anything left
	}
	if s.change(ctx, top, "cancel a job", func(t *topology.Topology) (topology.Topology, error) { return t.CancelAutoReplace(gone...) }) {
		s.cfg.Log.Warn("cancelled an automatic replacement because the node is up again",
			"job", top.Job.ID, "kind", string(top.Job.Kind), "node", id.String(), "buckets_moved", top.Job.Migrated.Buckets)
	}
	return true
}

// back reports whether a node serves again, or answers another than this one. One that only
// starts may never come to serve: its disk may be what has died.
func (s *Controller) back(ctx context.Context, top *topology.Topology, id unkai.NodeID) bool {
	if s.cfg.Nodes.IsReachable(id) {
		return s.cfg.Nodes.InServiceFunc(top)(id)
	}
	if time.Since(s.sought) < seekEvery {
		return false
	}
	said := s.cfg.Nodes.FetchLoads(ctx, top)
	s.sought = time.Now()
	return s.reached(top, said, id) != 0
}

// reached is a node, other than this one, that reaches another; 0: none does. A node that
// answers reaches itself.
func (s *Controller) reached(top *topology.Topology, said []topology.NodeLoad, id unkai.NodeID) unkai.NodeID {
	for i, l := range said {
		if by := top.Nodes[i].ID; l.Alive && by != s.cfg.Self && !slices.Contains(l.Unreachable, id) {
			return by
		}
	}
	return 0
}
