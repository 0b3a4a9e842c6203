package controller

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// abandon cancels a job that nobody has asked for, when it waits for a node that has been
// silent for too long: nothing else is begun before it has ended, and nobody may be there to
// cancel it. It reports whether it has.
func (s *Controller) abandon(ctx context.Context, top *topology.Topology) bool {
	missed := s.missed(top)
	if len(missed) == 0 || 2*s.managersHere(top) <= len(top.Managers) {
		return false
	}
	gone := s.gone(top)
	if _, err := top.AbandonJob(missed, gone...); err != nil {
		return false // it has to go on, and waits
	}
	done := s.change(ctx, top, "cancel a job", func(t *topology.Topology) (topology.Topology, error) {
		return t.AbandonJob(missed, gone...)
	})
	if done {
		s.cfg.Log.Warn("cancelled an automatic job because nodes stayed unreachable",
			"job", top.Job.ID, "kind", string(top.Job.Kind), "nodes", ids(missed), "silent_for", time.Since(s.silent[missed[0]]).Round(time.Second),
			"hint", "the nodes receive their buckets when they return; run 'unkai detach' for any that will not")
	}
	return done
}

// gone are the nodes that this one does not reach.
func (s *Controller) gone(top *topology.Topology) (out []unkai.NodeID) {
	for _, m := range top.Nodes {
		if !s.cfg.Nodes.IsReachable(m.ID) {
			out = append(out, m.ID)
		}
	}
	return out
}

// missed are the nodes for which the job that runs waits in vain, if it began by itself. One
// that is paused is in an operator's hands.
func (s *Controller) missed(top *topology.Topology) []unkai.NodeID {
	j := top.Job
	if j == nil || !j.Auto || j.Paused {
		return nil
	}
	silent := s.silentFor(top, time.Duration(top.AutoCancelTimeout())*time.Millisecond)
	if len(silent) == 0 {
		return nil
	}
	awaited := top.AwaitedNodes()
	return slices.DeleteFunc(silent, func(id unkai.NodeID) bool { return !slices.Contains(awaited, id) })
}

// givenUp is the job that was cancelled since a node was silent that has not come back; nil:
// there is none, or this steward has not watched it since. Such a node was there when the job
// began, and holds nothing or counts by itself.
func (s *Controller) givenUp(top *topology.Topology, id unkai.NodeID) *topology.Job {
	j, since := top.AbandonedJob(id), s.silent[id]
	if j == nil || since.IsZero() || s.cfg.Now()-time.Since(since).Milliseconds() > j.EndedAt {
		return nil
	}
	return j
}

// cutShort reports whether the last job that has ended was cancelled by the cluster itself:
// others than those for whose sake it was may lack a part of their share, too.
func cutShort(top *topology.Topology) bool {
	j := lastJob(top)
	return j != nil && j.IsAutoCancelled()
}
