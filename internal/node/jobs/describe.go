package jobs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

func ids(list []unkai.NodeID) []string {
	out := make([]string, len(list))
	for i, id := range list {
		out[i] = id.String()
	}
	return out
}

func (o *Operator) describePlan(top *topology.Topology, p *topology.Plan, loads []topology.Load) api.Plan {
	out := api.Plan{
		Kind: string(p.Kind), Nodes: ids(p.Change.Nodes), Peers: o.peers(p.Change.Nodes), Weight: p.Weight, Zone: p.Zone, Replicas: p.Replicas, Epoch: uint32(p.Epoch),
		Moves: api.Amount(p.Amount), Throttle: top.Throttle, Seconds: float64(p.Milliseconds) / 1000, SecondsBy: string(p.Pace), GivenUp: p.GivenUp,
		Flows: make([]api.Flow, len(p.Flows)), Shares: make([]api.Share, len(p.Nodes)),
	}
	q := &out.Quorum
	q.Before.N, q.Before.R, q.Before.W = top.Quorum()
	q.After.N, q.After.R, q.After.W = p.Quorum()
	out.Survives = api.Survived{Before: p.Before, During: p.During, After: p.After}
	out.SurvivesZones = (*api.Survived)(p.Zones)
	for i, f := range p.Flows {
		out.Flows[i] = api.Flow{To: f.To.String(), ToPeer: o.cfg.Nodes.Peer(f.To), Buckets: f.Amount.Buckets, Bytes: f.Amount.Bytes}
		if f.From != 0 {
			out.Flows[i].From, out.Flows[i].FromPeer = f.From.String(), o.cfg.Nodes.Peer(f.From)
		}
	}
	for i, s := range p.Nodes {
		to := &out.Shares[i]
		*to = api.Share{
			Node: s.Node.String(), Peer: o.cfg.Nodes.Peer(s.Node), State: s.State.String(), Weight: s.Weight,
			Before: s.Before, After: s.After, Ideal: s.Ideal, IdealBefore: s.IdealBefore,
			Bytes: api.Volume{Before: s.BytesBefore, Peak: s.BytesPeak, After: s.BytesAfter},
			Store: api.Volume{Before: s.UsedBefore, Peak: s.UsedPeak, After: s.UsedAfter},
		}
		if s.State == topology.Leaving {
			to.State = "removed"
		}
	}
	out.Refused = objections(top, p, loads)
	out.Warnings = append(warnings(top, p, loads), out.Refused...)
	return out
}

// whose replicas a plan gives up.
func whose(p *topology.Plan) string {
	if len(p.Change.Nodes) == 0 {
		return "the lost data"
	}
	return strings.Join(ids(p.Change.Nodes), " or ")
}

// whyUneven is why nodes do not have the share that their weights ask for.
func whyUneven(p *topology.Plan) string {
	switch {
	case p.Kind == topology.KindReplace:
		return "only the old node's buckets move; run 'unkai rebalance' to even out the data"
	case p.Zones != nil:
		return "replicas must be in different zones, and the zones differ in total weight"
	}
	return "some buckets cannot move"
}

// warnings are what somebody should know before they agree to a plan.
func warnings(top *topology.Topology, p *topology.Plan, loads []topology.Load) []string {
	out := []string{}
	warn := func(when bool, format string, args ...any) {
		if when {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	before, _, _ := top.Quorum()
	after, _, _ := p.Quorum()
	warn(p.GivenUp > 0, "%d of %d buckets DISCARD their lost replicas: acknowledged writes that no other replica stores ARE "+
		"LOST PERMANENTLY; do not continue if %s can be recovered", p.GivenUp, top.Buckets, whose(p))
	lost := top.Lost()
	warn(lost > 0 && !p.GiveUp, "%d buckets have permanently lost their quorum and will not move; 'unkai rebalance --give-up-lost' "+
		"makes them available with the remaining data", lost)
	warn(after < before && p.Kind != topology.KindReplicas, "fewer than %d nodes remain: each key will have %s instead of %d", top.N, several(after, "replica"), before)
	more := p.Replicas - len(top.Attached())
	warn(more > 0, "each key will have %s until %s", several(after, "replica"), join(more))
	warn(p.After < p.Before, "fault tolerance after the job drops to %d (from %d) node failures", max(p.After, 0), max(p.Before, 0))
	warn(p.During < p.Before, "fault tolerance during the job drops to %d (from %d) node failures", max(p.During, 0), max(p.Before, 0))
	if z := p.Zones; z != nil {
		warn(z.After < z.Before, "fault tolerance after the job drops to %d (from %d) zone failures", max(z.After, 0), max(z.Before, 0))
	}
	for _, s := range p.Uneven() {
		zone := ""
		if s.Zone != "" {
			zone = fmt.Sprintf(" in zone %q", s.Zone)
		}
		warn(true, "node %v%s will store %.0f %% of the target for its weight: %s", s.Node, zone, 100*float64(s.After)/s.Ideal, whyUneven(p))
	}
	warn(p.Waiting > 0, "%d buckets have too few live replicas and will not move until more nodes are up", p.Waiting)
	for _, id := range p.NoSpace {
		full := ""
		if slices.ContainsFunc(loads, func(l topology.Load) bool { return l.Node == id && l.Full }) {
			full = "is full and "
		}
		warn(true, "node %v %shas too little free space for the data it would receive", id, full)
	}
	for _, l := range loads {
		if !l.Alive && takesOut(p, l.Node) && top.HasAlways() {
			warn(p.GiveUp, "writes to always-writable keys that only node %v stores ARE LOST PERMANENTLY", l.Node)
			warn(!p.GiveUp, "node %v may store the only copy of some writes to always-writable keys, so it stays a member until "+
				"it returns and hands them off; 'unkai detach --give-up-lost' discards them", l.Node)
		}
		warn(!l.Alive, "node %v is unreachable, so its data size is an estimate", l.Node)
	}
	return out
}

// join says that so many more nodes do.
func join(n int) string {
	if n == 1 {
		return "1 more node joins"
	}
	return fmt.Sprintf("%d more nodes join", n)
}

// Describe tells of all jobs that a topology knows of.
func (o *Operator) Describe(top *topology.Topology) api.Jobs {
	out := api.Jobs{Epoch: uint32(top.Epoch), Throttle: top.Throttle, AutoReplace: patience(top).Seconds(), Ended: make([]api.Job, len(top.History))}
	if top.Job != nil {
		j := o.describeJob(top, top.Job)
		out.Running = &j
	}
	for i := range top.History {
		out.Ended[i] = o.describeJob(top, &top.History[i])
	}
	return out
}

func (o *Operator) describeJob(top *topology.Topology, j *topology.Job) api.Job {
	out := api.Job{
		ID: j.ID, Kind: string(j.Kind), Nodes: ids(j.Nodes), Peers: o.peers(j.Nodes), Weight: j.Weight, Zone: j.Zone, Replicas: j.Replicas, Auto: j.Auto, State: api.JobRunning,
		Begun: j.Begun, Ended: j.Ended, Planned: api.Amount(j.Planned), Moved: api.Amount(j.Moved),
		Expected: float64(j.Expected) / 1000, Rested: float64(j.Rested) / 1000,
	}
	for _, id := range j.Missed {
		out.Missed = append(out.Missed, o.called(id))
	}
	if j.Returned != 0 {
		out.Returned = o.called(j.Returned)
	}
	switch {
	case j.Ended != 0 && j.Outcome == topology.Cancelled:
		out.State = api.JobCancelled
	case j.Ended != 0:
		out.State, out.Progress = api.JobDone, 1
		return out
	case j.Outcome == topology.Cancelled:
		out.State = api.JobCancelling
	case j.Paused:
		out.State = api.JobPaused
	}
	switch moved, planned := work(j); {
	case planned > 0:
		out.Progress = min(1, float64(moved)/float64(planned))
	case !j.Held:
		out.Progress = 1 // nothing moves
	}
	if j.Ended != 0 {
		return out
	}
	now := o.cfg.Now()
	if j.Since != 0 {
		out.Rested += float64(max(0, now-j.Since)) / 1000
	}
	var stuck bool
	out.Waits, stuck = o.waits(top)
	o.progress.note(top, now)
	speed, bytes := o.progress.speed(j, now)
	out.Rate = bytes * 1000
	if out.State == api.JobRunning && !stuck && speed > 0 {
		moved, planned := work(j)
		out.Left = float64(planned-moved) / speed / 1000
	}
	return out
}

// waits is what the running job waits for. It is stuck when that is somebody, and not
// only some time.
func (o *Operator) waits(top *topology.Topology) (out []string, stuck bool) {
	wait := func(when bool, format string, args ...any) {
		if when {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	alive := 0
	for _, id := range top.Managers {
		if o.cfg.Nodes.Reachable(id) {
			alive++
		}
	}
	stuckFor := func(when bool, format string, args ...any) {
		wait(when, format, args...)
		stuck = stuck || when
	}
	stuckFor(2*alive <= len(top.Managers), "a majority of the managers: %d of %d are up", alive, len(top.Managers))
	stuckFor(top.Job.Paused, "'unkai job resume': the job is paused")
	lost := top.Lost()
	wait(lost > 0, "%d buckets that have permanently lost their quorum; see 'unkai detach --give-up-lost'", lost)
	full := Crammed(top, o.cfg.Nodes.Full)
	for _, id := range full {
		stuckFor(true, "free space on node %s, which is full (free up space or run 'unkai job cancel')", o.called(id))
	}
	var short, joining, leaving, due, refused, fewer int
	for b := range top.Buckets {
		r := top.Route(unkai.Bucket(b))
		switch {
		case len(top.Sets[b].Queued) > 0:
			due++
			continue
		case !r.Moving:
			continue
		case !r.Joining:
			leaving++
			continue
		}
		joining++
		present, other := 0, 0
		for i, id := range r.Members {
			if o.cfg.Nodes.Reachable(id) && r.Write.Present.Members.Has(i) {
				present++
			}
			if o.cfg.Nodes.Reachable(id) && r.Write.Joining.Members.Has(i) {
				other++
			}
		}
		newcomers := r.Members[r.Write.Present.Members.Count():]
		absent := slices.ContainsFunc(newcomers, func(id unkai.NodeID) bool { return !o.cfg.Nodes.Reachable(id) })
		if absent || present < r.Write.Present.Need || other < r.Write.Joining.Need {
			short++
		} else if slices.ContainsFunc(newcomers, func(id unkai.NodeID) bool { return slices.Contains(full, id) }) {
			refused++
		} else if r.Write.Joining.Members&^r.Write.Present.Members == 0 {
			fewer++
		}
	}
	var gone []unkai.NodeID
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.Reachable(m.ID) {
			gone = append(gone, m.ID)
		}
	}
	away := make([]string, len(gone))
	for i, id := range gone {
		away[i] = o.called(id)
	}
	stay := 0 // though their turn has come
	if !top.Job.Paused {
		stay = due - len(top.Startable(2*top.Buckets, gone...))
	}
	stuckFor(short+stay > 0, "unreachable replicas of %d buckets: %s%s", short+stay, strings.Join(away, ", "), cancels(top, gone))
	brought := joining - short - refused - fewer
	wait(brought > 0, "%d buckets to be copied to their new replicas", brought)
	wait(fewer > 0, "%d buckets to be repaired before their extra replicas are dropped", fewer)
	wait(due > stay, "%d queued buckets to start migrating", due-stay)
	back := top.Back(gone...)
	wait(back > 0, "%d deferred buckets to migrate again after the others finish", back)
	wait(leaving > 0, "old replicas to acknowledge that %d buckets have moved", leaving)
	if top.Job.Held && top.Moving() == 0 {
		late := slices.DeleteFunc(slices.Clone(top.Nodes), func(m topology.Node) bool { return len(top.PendingDeletes(m.Seat)) == 0 })
		for _, m := range late {
			wait(true, "node %s to drop its old copies of %d buckets%s", o.called(m.ID), len(top.PendingDeletes(m.Seat)), cancels(top, gone))
		}
	}
	return append(out, o.farewells(top)...), stuck
}

// cancels says for how long the running job waits for newcomers that are gone, when it is
// cancelled by itself after that.
func cancels(top *topology.Topology, gone []unkai.NodeID) string {
	missed := func(id unkai.NodeID) bool { return slices.Contains(gone, id) }
	if j := top.Job; !j.Auto || j.Paused || j.Outcome != topology.Running || !slices.ContainsFunc(top.Awaited(), missed) {
		return ""
	}
	return fmt.Sprintf("; the job is cancelled automatically if a receiving node is unreachable for %v", time.Duration(top.CancelAfter())*time.Millisecond)
}

// patience is how long a node may be silent before it counts as dead.
func patience(top *topology.Topology) time.Duration {
	return time.Duration(top.AutoReplace) * time.Millisecond
}
