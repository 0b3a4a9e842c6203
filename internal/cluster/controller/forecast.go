package controller

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// forecast is what this steward will do by itself, and why it does not now. It goes by what
// the last step has found.
func (s *Controller) forecast(top *topology.Topology) (out []api.Forecast) {
	hindered := s.hindered(top)
	dead := s.onlyDead(top)
	var by unkai.NodeID
	if dead != 0 && dead == s.chosen.dead && slices.Contains(s.spares(top, dead), s.chosen.by) {
		by = s.chosen.by
	}
	var latest time.Time // that joined
	for _, since := range s.joined {
		if since.After(latest) {
			latest = since
		}
	}
	for _, m := range top.Nodes {
		p := api.Forecast{Node: m.ID.String()}
		since, silent := s.silent[m.ID]
		switch {
		case m.State == topology.Attached && silent && top.AutoReplaceAfter > 0:
			p.Action = "replace"
			p.Seconds = (AutoReplaceDelay(top) - time.Since(since)).Seconds()
			if p.Seconds <= 0 {
				p.Seconds, p.BlockedReason = 0, cmp.Or(hindered, s.refused)
			}
			if m.ID == dead && by != 0 {
				p.Replacement = by.String()
			}
		case m.State == topology.Recognised && !m.ManualAttach && !silent:
			p.Action = "attach"
			p.Seconds = max(0, (waitForMore(len(s.joined)) - time.Since(latest)).Seconds())
			if m.ID == by {
				p.Seconds, p.BlockedReason = 0, fmt.Sprintf("it is reserved to replace node %v", dead)
			} else if p.BlockedReason = cmp.Or(hindered, s.waiting); p.BlockedReason != "" {
				p.Seconds = 0
			}
		case m.State == topology.Recognised && !m.ManualAttach && s.givenUp(top, m.ID) != nil:
			p.Action, p.BlockedReason = "attach", fmt.Sprintf("job %d was cancelled because the node was unreachable; it receives its buckets when it returns", s.givenUp(top, m.ID).ID)
		default:
			continue
		}
		out = append(out, p)
	}
	return out
}

// hindered is why the steward begins nothing by itself now, whatever it is; "": it does.
func (s *Controller) hindered(top *topology.Topology) string {
	switch alive := s.managersHere(top); {
	case 2*alive <= len(top.Managers):
		return fmt.Sprintf("only %d of %d managers are reachable, which is not a majority", alive, len(top.Managers))
	case top.Job != nil && top.Job.Paused:
		return fmt.Sprintf("job %d (%s) must end first, and it is paused", top.Job.ID, top.Job.Kind)
	case top.Job != nil:
		return fmt.Sprintf("job %d (%s) must end first", top.Job.ID, top.Job.Kind)
	}
	return ""
}

// managersHere is how many managers answer.
func (s *Controller) managersHere(top *topology.Topology) (n int) {
	for _, id := range top.Managers {
		if s.cfg.Nodes.IsReachable(id) {
			n++
		}
	}
	return n
}

// onlyDead is the only node with a share that is silent, if it is to be replaced some time;
// else 0.
func (s *Controller) onlyDead(top *topology.Topology) (dead unkai.NodeID) {
	for _, m := range top.Nodes {
		if _, silent := s.silent[m.ID]; !silent || m.State != topology.Attached {
			continue
		}
		if dead != 0 || top.AutoReplaceAfter == 0 {
			return 0
		}
		dead = m.ID
	}
	return dead
}
