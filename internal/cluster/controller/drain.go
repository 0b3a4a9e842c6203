package controller

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// stayLimit is how long a drained node is waited for when it is asked whether it stays.
const stayLimit = 5 * time.Second

// awaitDrained reports whether nodes that are to be removed, since they hold nothing any more,
// should stay for a while: one that is alive has clients, or has not heard yet that it holds
// nothing; or has not handed over all changes of always writable keys. It is a member until then, so
// it goes on following the topology and passing on what it is asked. Nobody waits for those that are
// gone, which it names, too.
func (s *Controller) awaitDrained(ctx context.Context, top *topology.Topology) (gone []unkai.NodeID, stay bool) {
	drained := s.drained(top)
	gone = slices.DeleteFunc(slices.Clone(drained), s.cfg.Nodes.IsReachable)
	late := time.Since(s.stayed) >= s.cfg.DrainTimeout
	if late && !top.HasNamespaces() {
		return gone, false
	}
	here := slices.DeleteFunc(slices.Clone(drained), func(id unkai.NodeID) bool { return slices.Contains(gone, id) })
	return gone, slices.Contains(peer.FanOut(ctx, here, stayLimit, func(ctx context.Context, id unkai.NodeID) bool {
		return s.cfg.Nodes.IsStillDraining(ctx, id, top.Epoch, late)
	}), true)
}

// drained are the nodes that are to be removed when nothing else moves any more. Every
// steward notes since when, whether it works or not, so that who comes to work goes on with
// the count of the one before.
func (s *Controller) drained(top *topology.Topology) []unkai.NodeID {
	drained := top.DrainedNodes()
	if len(drained) > 0 && top.CountMigrating() > 0 {
		drained = nil // not yet
	}
	if !slices.Equal(drained, s.emptied) {
		s.emptied, s.stayed = drained, time.Now()
	}
	return drained
}
