package controller

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// buildForecasts returns the pending automatic actions and what blocks each, as of the last poll. The
// actions are the replacement of an attached node that is unreachable, and the attach of a node that has
// joined (topology.Recognised). Only the leader calls buildForecasts. Operators see the result in the
// status, and it decides nothing.
func (ctl *Controller) buildForecasts(top *topology.Topology) (out []api.Forecast) {
	blocked := ctl.blockedReason(top)
	dead := ctl.soleUnreachableNode(top)
	// ctl.choice holds the spare that pickSpare chose as a replacement.
	var spare kv.NodeID
	if dead != 0 && dead == ctl.choice.dead && slices.Contains(ctl.spareNodes(top, dead), ctl.choice.spare) {
		spare = ctl.choice.spare
	}
	var latest time.Time // the most recent join
	for _, since := range ctl.joinedAt {
		if since.After(latest) {
			latest = since
		}
	}
	for _, m := range top.Nodes {
		p := api.Forecast{Node: m.ID.String()}
		since, unreachable := ctl.unreachableSince[m.ID]
		switch {
		case m.State == topology.Attached && unreachable && top.AutoReplaceAfter > 0:
			p.Action = "replace"
			p.Seconds = (ctl.autoReplaceDelay(top) - time.Since(since)).Seconds()
			if p.Seconds <= 0 {
				p.Seconds, p.BlockedReason = 0, cmp.Or(blocked, ctl.replaceBlocked)
			}
			if m.ID == dead && spare != 0 {
				p.Replacement = spare.String()
			}
		case m.State == topology.Recognised && !m.ManualAttach && !unreachable:
			p.Action = "attach"
			p.Seconds = max(0, (attachDelay(len(ctl.joinedAt)) - time.Since(latest)).Seconds())
			if m.ID == spare {
				p.Seconds, p.BlockedReason = 0, fmt.Sprintf("it is reserved to replace node %v", dead)
			} else if reason := cmp.Or(blocked, ctl.attachBlocked); reason != "" {
				p.BlockedReason = reason
				p.Seconds = 0
			}
		case m.State == topology.Recognised && !m.ManualAttach && ctl.jobAbandonedFor(top, m.ID) != nil:
			p.Action = "attach"
			p.BlockedReason = fmt.Sprintf(
				"job %d was cancelled because the node was unreachable; it receives its buckets when it returns",
				ctl.jobAbandonedFor(top, m.ID).ID)
		default:
			continue
		}
		out = append(out, p)
	}
	return out
}

// blockedReason returns why no automatic job can start now, or "".
func (ctl *Controller) blockedReason(top *topology.Topology) string {
	switch alive := ctl.countReachableManagers(top); {
	case 2*alive <= len(top.Managers):
		return fmt.Sprintf("only %d of %d managers are reachable, which is not a majority", alive, len(top.Managers))
	case top.Job != nil && top.Job.Paused:
		return fmt.Sprintf("job %d (%s) must end first, and it is paused", top.Job.ID, top.Job.Kind)
	case top.Job != nil:
		return fmt.Sprintf("job %d (%s) must end first", top.Job.ID, top.Job.Kind)
	}
	return ""
}

func (ctl *Controller) countReachableManagers(top *topology.Topology) int {
	return sliceutil.Count(top.Managers, ctl.cfg.Nodes.IsReachable)
}

// soleUnreachableNode returns the only unreachable attached node. It returns 0 if there are none or
// several, or if auto-replace is off.
func (ctl *Controller) soleUnreachableNode(top *topology.Topology) (dead kv.NodeID) {
	for _, m := range top.Nodes {
		if _, unreachable := ctl.unreachableSince[m.ID]; !unreachable || m.State != topology.Attached {
			continue
		}
		if dead != 0 || top.AutoReplaceAfter == 0 {
			return 0
		}
		dead = m.ID
	}
	return dead
}
