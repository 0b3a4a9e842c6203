package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// replaceDead has others hold what a node held that has been silent for as long as the
// cluster waits: one that has just joined, or all that are there.
func (s *Controller) replaceDead(ctx context.Context, top *topology.Topology) {
	if c, loads, ok := s.replacement(ctx, top); ok {
		s.cfg.Log.Warn("automatically replacing a dead node", "change", string(c.Kind), "nodes", ids(c.Nodes), "silent_for", time.Since(s.silent[c.Nodes[0]]).Round(time.Second))
		s.begin(ctx, top, c, loads)
	}
}

// dead are the nodes with a share that have been silent for longer than the cluster
// waits, if it does.
func (s *Controller) dead(top *topology.Topology) []unkai.NodeID {
	if top.AutoReplaceAfter == 0 {
		return nil
	}
	return slices.DeleteFunc(s.silentFor(top, AutoReplaceDelay(top)), func(id unkai.NodeID) bool {
		m, _ := top.Node(id)
		return m.State != topology.Attached
	})
}

// AutoReplaceDelay is how long a node may be silent before it counts as dead.
func AutoReplaceDelay(top *topology.Topology) time.Duration {
	return time.Duration(top.AutoReplaceAfter) * time.Millisecond
}

// raiseReplaceAfter has a cluster wait for longer before it replaces dead nodes, where it was
// told a time that a pause or a restart may take. It reports whether that changed anything.
func (s *Controller) raiseReplaceAfter(ctx context.Context, top *topology.Topology) bool {
	if top.AutoReplaceAfter == 0 || AutoReplaceDelay(top) >= s.cfg.MinAutoReplace {
		return false
	}
	done := s.change(ctx, top, "auto-replace", func(t *topology.Topology) (topology.Topology, error) {
		return t.SetAutoReplace(s.cfg.MinAutoReplace.Milliseconds())
	})
	if done {
		s.cfg.Log.Warn("raised the auto-replace delay to the minimum", "asked", AutoReplaceDelay(top), "after", s.cfg.MinAutoReplace)
	}
	return done
}

// replacement is the change that replaces a dead node, if there is one and it is certainly
// a help: when one node is dead, and no more, nobody reaches it, and there is room.
func (s *Controller) replacement(ctx context.Context, top *topology.Topology) (topology.Change, []topology.NodeLoad, bool) {
	dead := s.dead(top)
	if len(dead) == 0 {
		s.refused = ""
		s.choose(ctx, top)
		return topology.Change{}, nil, false
	}
	if !s.replace.over() {
		return topology.Change{}, nil, false
	}
	defer s.replace.start(time.Now())
	loads := s.cfg.Nodes.FetchLoads(ctx, top)
	err := s.certain(top, dead, loads)
	if err == nil {
		var c topology.Change
		if c, err = s.successor(top, dead[0], loads); err == nil {
			s.refused = ""
			return c, loads, true
		}
	}
	if s.refused != err.Error() {
		s.refused = err.Error()
		s.cfg.Log.Warn("cannot replace a dead node automatically", "node", dead[0].String(), "err", err,
			"hint", "restart the node, or run 'unkai replace OLD NEW' or 'unkai detach NODE'")
	}
	return topology.Change{}, nil, false
}

// certain says why these nodes, which this one does not reach, may not be dead, or not be
// the only ones.
func (s *Controller) certain(top *topology.Topology, dead []unkai.NodeID, said []topology.NodeLoad) error {
	for i, l := range said {
		switch m := top.Nodes[i]; {
		case l.Alive || slices.Contains(dead, m.ID):
		case m.State == topology.Recognised && s.givenUp(top, m.ID) != nil:
			// It was there when the other one was found dead, or died alone.
		case slices.Contains(top.HandoffPending(), m.ID):
			// Others have taken its place.
		case m.State == topology.Recognised:
			return fmt.Errorf("node %v, which is empty, is also unreachable; restart it or run 'unkai detach'", m.ID)
		default:
			return fmt.Errorf("node %v is also unreachable; an operator must handle multiple failures", m.ID)
		}
	}
	if len(dead) > 1 {
		return fmt.Errorf("%d nodes are down; an operator must handle multiple failures", len(dead))
	}
	switch by := s.reached(top, said, dead[0]); by {
	case 0:
		return nil
	case dead[0]:
		return errors.New("the node has just responded")
	default:
		return fmt.Errorf("node %v can still reach it", by)
	}
}

// successor is the change by which others hold what a dead node held: one node in its
// place, so that nothing else moves, or all that are left.
func (s *Controller) successor(top *topology.Topology, dead unkai.NodeID, loads []topology.NodeLoad) (topology.Change, error) {
	c, why := s.pickReplacement(top, dead, loads)
	if c.Kind != "" {
		return c, nil
	}
	c = topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{dead}}
	if left := len(top.AttachedNodes()) - 1; left < top.N {
		why = append(why, fmt.Sprintf("only %d nodes would remain, too few for %d replicas of each key", left, top.N))
	} else if c, err := mayReplace(top, c, loads); err != nil {
		why = append(why, err.Error())
	} else {
		return c, nil
	}
	for _, m := range top.Nodes {
		if m.State == topology.Recognised && m.ManualAttach && s.cfg.Nodes.IsReachable(m.ID) {
			why = append(why, fmt.Sprintf("node %v is empty but has --attach manual; run 'unkai replace %v %v'", m.ID, dead, m.ID))
		}
	}
	return topology.Change{}, errors.New(strings.Join(why, "; "))
}

// chosen is who was found to take the place of a dead node.
type chosen struct {
	dead, by unkai.NodeID // by 0: nobody
	spares   []unkai.NodeID
	at       time.Time
}

// pickReplacement is the change by which one node takes the place of a dead one: the first of the
// spares that can. None: why not. It is what is done, and what is forecast.
func (s *Controller) pickReplacement(top *topology.Topology, dead unkai.NodeID, loads []topology.NodeLoad) (topology.Change, []string) {
	var why []string
	s.chosen = chosen{dead: dead, spares: s.spares(top, dead), at: time.Now()}
	for _, by := range s.chosen.spares {
		c := topology.Change{Kind: topology.KindReplace, Nodes: []unkai.NodeID{dead, by}}
		c, err := mayReplace(top, c, loads)
		if err == nil {
			s.chosen.by = by
			return c, nil
		}
		why = append(why, fmt.Sprintf("node %v cannot replace it: %v", by, err))
	}
	return topology.Change{}, why
}

// chooseEvery is how often it is looked who would take the place of a node that is not yet
// dead for long enough, when there are no others to choose from than before.
const chooseEvery = 10 * time.Second

// choose looks who would take the place of a node that is silent, if nobody else is, so that
// it can be forecast.
func (s *Controller) choose(ctx context.Context, top *topology.Topology) {
	dead := s.onlyDead(top)
	if dead == 0 || len(s.spares(top, dead)) == 0 {
		s.chosen = chosen{}
		return
	}
	if dead == s.chosen.dead && slices.Equal(s.chosen.spares, s.spares(top, dead)) && time.Since(s.chosen.at) < chooseEvery {
		return
	}
	s.pickReplacement(top, dead, s.cfg.Nodes.FetchLoads(ctx, top))
}

// spares are the nodes that would be attached by themselves, were nobody dead: those in
// the zone of the dead one first.
func (s *Controller) spares(top *topology.Topology, dead unkai.NodeID) (out []unkai.NodeID) {
	old, _ := top.Node(dead)
	far := map[unkai.NodeID]int{} // for looking up only
	for _, m := range top.Nodes {
		if since, ok := s.joined[m.ID]; ok && time.Since(since) >= attachAfter {
			out = append(out, m.ID)
			if m.Zone != old.Zone {
				far[m.ID] = 1
			}
		}
	}
	slices.SortStableFunc(out, func(a, b unkai.NodeID) int { return cmp.Compare(far[a], far[b]) })
	return out
}

// mayReplace is the change as it may replace a dead node by itself, or why it must not.
func mayReplace(top *topology.Topology, c topology.Change, loads []topology.NodeLoad) (topology.Change, error) {
	c, plan, err := excludingFull(top, c, loads)
	switch {
	case err != nil:
		return c, err
	case plan.ToleranceBefore < 0 || plan.ToleranceDuring < 0:
		return c, fmt.Errorf("%d buckets have lost too many replicas to be copied", plan.WaitingBuckets)
	case plan.ToleranceAfter < 0 || plan.BlockedBuckets > 0:
		return c, errors.New("some buckets would have no quorum afterwards")
	case plan.Shortfall.Buckets > 0: // a zone that is silent may only be cut off
		return c, errors.New(plan.DescribeShortfall())
	case len(plan.NoSpace) > 0:
		return c, fmt.Errorf("node %v has too little free space for the data it would receive", plan.NoSpace[0])
	}
	return c, nil
}

func ids(list []unkai.NodeID) []string {
	out := make([]string, len(list))
	for i, id := range list {
		out[i] = id.String()
	}
	return out
}
