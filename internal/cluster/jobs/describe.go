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

func (o *Operator) describePlan(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) api.Plan {
	out := api.Plan{
		Kind: string(p.Kind), Nodes: ids(p.Change.Nodes), Peers: o.peers(p.Change.Nodes), Weight: p.Weight, Zone: p.Zone, Replicas: p.Replicas, Epoch: uint32(p.Epoch),
		Moves: api.MigrationSize(p.Size), Throttle: top.Throttle, EstimatedSeconds: float64(p.ExpectedMillis) / 1000, EstimateBasis: string(p.EstimateBasis), GivenUpBuckets: p.GivenUpBuckets,
		Flows: make([]api.Flow, len(p.Transfers)), NodeChanges: make([]api.NodeChange, len(p.Nodes)),
	}
	q := &out.Quorum
	q.Before.N, q.Before.R, q.Before.W = top.Quorum()
	q.After.N, q.After.R, q.After.W = p.Quorum()
	out.NodeTolerance = api.ToleranceChange{Before: p.ToleranceBefore, During: p.ToleranceDuring, After: p.ToleranceAfter}
	out.ZoneTolerance = (*api.ToleranceChange)(p.Zones)
	for i, f := range p.Transfers {
		out.Flows[i] = api.Flow{To: f.To.String(), ToPeer: o.cfg.Nodes.PeerAddr(f.To), Buckets: f.Size.Buckets, Bytes: f.Size.Bytes}
		if f.From != 0 {
			out.Flows[i].From, out.Flows[i].FromPeer = f.From.String(), o.cfg.Nodes.PeerAddr(f.From)
		}
	}
	for i, s := range p.Nodes {
		to := &out.NodeChanges[i]
		*to = api.NodeChange{
			Node: s.Node.String(), Peer: o.cfg.Nodes.PeerAddr(s.Node), State: s.State.String(), Weight: s.Weight,
			ReplicasBefore: s.ReplicasBefore, ReplicasAfter: s.ReplicasAfter, IdealAfter: s.IdealAfter, IdealBefore: s.IdealBefore,
			Bytes:      api.SizeChange{Before: s.BytesBefore, Peak: s.BytesPeak, After: s.BytesAfter},
			StoreBytes: api.SizeChange{Before: s.UsedBefore, Peak: s.UsedPeak, After: s.UsedAfter},
		}
		if s.State == topology.Leaving {
			to.State = "removed"
		}
	}
	out.BlockingWarnings = objections(top, p, loads)
	out.Warnings = append(warnings(top, p, loads), out.BlockingWarnings...)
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
func warnings(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) []string {
	out := []string{}
	warn := func(when bool, format string, args ...any) {
		if when {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	before, _, _ := top.Quorum()
	after, _, _ := p.Quorum()
	warn(p.GivenUpBuckets > 0, "%d of %d buckets DISCARD their lost replicas: acknowledged writes that no other replica stores ARE "+
		"LOST PERMANENTLY; do not continue if %s can be recovered", p.GivenUpBuckets, top.Buckets, whose(p))
	lost := top.CountLost()
	warn(lost > 0 && !p.GiveUpLost, "%d buckets have permanently lost their quorum and will not move; 'unkai rebalance --give-up-lost' "+
		"makes them available with the remaining data", lost)
	warn(after < before && p.Kind != topology.KindReplicas, "fewer than %d nodes remain: each key will have %s instead of %d", top.N, several(after, "replica"), before)
	more := p.Replicas - len(top.AttachedNodes())
	warn(more > 0, "each key will have %s until %s", several(after, "replica"), join(more))
	warn(p.ToleranceAfter < p.ToleranceBefore, "fault tolerance after the job drops to %d (from %d) node failures", max(p.ToleranceAfter, 0), max(p.ToleranceBefore, 0))
	warn(p.ToleranceDuring < p.ToleranceBefore, "fault tolerance during the job drops to %d (from %d) node failures", max(p.ToleranceDuring, 0), max(p.ToleranceBefore, 0))
	if z := p.Zones; z != nil {
		warn(z.After < z.Before, "fault tolerance after the job drops to %d (from %d) zone failures", max(z.After, 0), max(z.Before, 0))
	}
	for _, s := range p.UnevenNodes() {
		zone := ""
		if s.Zone != "" {
			zone = fmt.Sprintf(" in zone %q", s.Zone)
		}
		warn(true, "node %v%s will store %.0f %% of the target for its weight: %s", s.Node, zone, 100*float64(s.ReplicasAfter)/s.IdealAfter, whyUneven(p))
	}
	warn(p.WaitingBuckets > 0, "%d buckets have too few live replicas and will not move until more nodes are up", p.WaitingBuckets)
	for _, id := range p.NoSpace {
		full := ""
		if slices.ContainsFunc(loads, func(l topology.NodeLoad) bool { return l.Node == id && l.Full }) {
			full = "is full and "
		}
		warn(true, "node %v %shas too little free space for the data it would receive", id, full)
	}
	for _, l := range loads {
		if !l.Alive && takesOut(p, l.Node) && top.HasEventualKeys() {
			warn(p.GiveUpLost, "writes to always-writable keys that only node %v stores ARE LOST PERMANENTLY", l.Node)
			warn(!p.GiveUpLost, "node %v may store the only copy of some writes to always-writable keys, so it stays a member until "+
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

// DescribeJobs tells of all jobs that a topology knows of.
func (o *Operator) DescribeJobs(top *topology.Topology) api.JobList {
	out := api.JobList{Epoch: uint32(top.Epoch), Throttle: top.Throttle, AutoReplaceSeconds: patience(top).Seconds(), Ended: make([]api.Job, len(top.JobHistory))}
	if top.Job != nil {
		j := o.describeJob(top, top.Job)
		out.Running = &j
	}
	for i := range top.JobHistory {
		out.Ended[i] = o.describeJob(top, &top.JobHistory[i])
	}
	return out
}

func (o *Operator) describeJob(top *topology.Topology, j *topology.Job) api.Job {
	out := api.Job{
		ID: j.ID, Kind: string(j.Kind), Nodes: ids(j.Nodes), Peers: o.peers(j.Nodes), Weight: j.Weight, Zone: j.Zone, Replicas: j.Replicas, Auto: j.Auto, State: api.JobRunning,
		StartedAt: j.StartedAt, EndedAt: j.EndedAt, Planned: api.MigrationSize(j.Planned), Migrated: api.MigrationSize(j.Migrated),
		ExpectedSeconds: float64(j.ExpectedMillis) / 1000, PausedSeconds: float64(j.PausedFor) / 1000,
	}
	for _, id := range j.UnresponsiveNodes {
		out.UnresponsiveNodes = append(out.UnresponsiveNodes, o.called(id))
	}
	if j.ReturnedNode != 0 {
		out.ReturnedNode = o.called(j.ReturnedNode)
	}
	switch {
	case j.EndedAt != 0 && j.Outcome == topology.JobCancelled:
		out.State = api.JobCancelled
	case j.EndedAt != 0:
		out.State, out.Progress = api.JobDone, 1
		return out
	case j.Outcome == topology.JobCancelled:
		out.State = api.JobCancelling
	case j.Paused:
		out.State = api.JobPaused
	}
	switch moved, planned := work(j); {
	case planned > 0:
		out.Progress = min(1, float64(moved)/float64(planned))
	case !j.HasDeferred:
		out.Progress = 1 // nothing moves
	}
	if j.EndedAt != 0 {
		return out
	}
	now := o.cfg.Now()
	if j.PausedAt != 0 {
		out.PausedSeconds += float64(max(0, now-j.PausedAt)) / 1000
	}
	var stuck bool
	out.WaitReasons, stuck = o.waits(top)
	o.progress.note(top, now)
	speed, bytes := o.progress.speed(j, now)
	out.Rate = bytes * 1000
	if out.State == api.JobRunning && !stuck && speed > 0 {
		moved, planned := work(j)
		out.SecondsLeft = float64(planned-moved) / speed / 1000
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
		if o.cfg.Nodes.IsReachable(id) {
			alive++
		}
	}
	stuckFor := func(when bool, format string, args ...any) {
		wait(when, format, args...)
		stuck = stuck || when
	}
	stuckFor(2*alive <= len(top.Managers), "a majority of the managers: %d of %d are up", alive, len(top.Managers))
	stuckFor(top.Job.Paused, "'unkai job resume': the job is paused")
	lost := top.CountLost()
	wait(lost > 0, "%d buckets that have permanently lost their quorum; see 'unkai detach --give-up-lost'", lost)
	full := FullReceivers(top, o.cfg.Nodes.IsFull)
	for _, id := range full {
		stuckFor(true, "free space on node %s, which is full (free up space or run 'unkai job cancel')", o.called(id))
	}
	var short, joining, leaving, due, refused, fewer int
	for b := range top.Buckets {
		r := top.Route(unkai.Bucket(b))
		switch {
		case len(top.ReplicaSets[b].Queued) > 0:
			due++
			continue
		case !r.Migrating:
			continue
		case !r.Joining:
			leaving++
			continue
		}
		joining++
		present, other := 0, 0
		for i, id := range r.Members {
			if o.cfg.Nodes.IsReachable(id) && r.Write.Current.Members.Has(i) {
				present++
			}
			if o.cfg.Nodes.IsReachable(id) && r.Write.Joining.Members.Has(i) {
				other++
			}
		}
		newcomers := r.Members[r.Write.Current.Members.Count():]
		absent := slices.ContainsFunc(newcomers, func(id unkai.NodeID) bool { return !o.cfg.Nodes.IsReachable(id) })
		if absent || present < r.Write.Current.Required || other < r.Write.Joining.Required {
			short++
		} else if slices.ContainsFunc(newcomers, func(id unkai.NodeID) bool { return slices.Contains(full, id) }) {
			refused++
		} else if r.Write.Joining.Members&^r.Write.Current.Members == 0 {
			fewer++
		}
	}
	var gone []unkai.NodeID
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			gone = append(gone, m.ID)
		}
	}
	away := make([]string, len(gone))
	for i, id := range gone {
		away[i] = o.called(id)
	}
	stay := 0 // though their turn has come
	if !top.Job.Paused {
		stay = due - len(top.StartableBuckets(2*top.Buckets, gone...))
	}
	stuckFor(short+stay > 0, "unreachable replicas of %d buckets: %s%s", short+stay, strings.Join(away, ", "), cancels(top, gone))
	brought := joining - short - refused - fewer
	wait(brought > 0, "%d buckets to be copied to their new replicas", brought)
	wait(fewer > 0, "%d buckets to be repaired before their extra replicas are dropped", fewer)
	wait(due > stay, "%d queued buckets to start migrating", due-stay)
	back := top.CountDeferred(gone...)
	wait(back > 0, "%d deferred buckets to migrate again after the others finish", back)
	wait(leaving > 0, "old replicas to acknowledge that %d buckets have moved", leaving)
	if top.Job.HasDeferred && top.CountMigrating() == 0 {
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
	if j := top.Job; !j.Auto || j.Paused || j.Outcome != topology.JobRunning || !slices.ContainsFunc(top.AwaitedNodes(), missed) {
		return ""
	}
	return fmt.Sprintf("; the job is cancelled automatically if a receiving node is unreachable for %v", time.Duration(top.AutoCancelTimeout())*time.Millisecond)
}

// patience is how long a node may be silent before it counts as dead.
func patience(top *topology.Topology) time.Duration {
	return time.Duration(top.AutoReplaceAfter) * time.Millisecond
}
