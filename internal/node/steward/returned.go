package steward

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
func (s *Steward) cancelReplacement(ctx context.Context, top *topology.Topology) bool {
	id := top.AutoReplaced()
	if id == 0 || !s.back(ctx, top, id) {
		return false
	}
	gone := s.gone(top)
	if _, err := top.Return(gone...); err != nil {
		return false // nobody else has anything left
	}
	if s.change(ctx, top, "cancel a job", func(t *topology.Topology) (topology.Topology, error) { return t.Return(gone...) }) {
		s.cfg.Log.Warn("cancelled an automatic replacement because the node is up again",
			"job", top.Job.ID, "kind", string(top.Job.Kind), "node", id.String(), "buckets_moved", top.Job.Moved.Buckets)
	}
	return true
}

// back reports whether a node serves again, or answers another than this one. One that only
// starts may never come to serve: its disk may be what has died.
func (s *Steward) back(ctx context.Context, top *topology.Topology, id unkai.NodeID) bool {
	if s.cfg.Nodes.Reachable(id) {
		return s.cfg.Nodes.InService(top)(id)
	}
	if time.Since(s.sought) < seekEvery {
		return false
	}
	said := s.cfg.Nodes.Loads(ctx, top)
	s.sought = time.Now()
	return s.reached(top, said, id) != 0
}

// reached is a node, other than this one, that reaches another; 0: none does. A node that
// answers reaches itself.
func (s *Steward) reached(top *topology.Topology, said []topology.Load, id unkai.NodeID) unkai.NodeID {
	for i, l := range said {
		if by := top.Nodes[i].ID; l.Alive && by != s.cfg.Self && !slices.Contains(l.Away, id) {
			return by
		}
	}
	return 0
}
