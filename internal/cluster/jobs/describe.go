package jobs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file converts the plans and jobs of package topology to the types of the admin API, and writes their
// warnings and wait reasons. A deferred bucket must start its migration later, for example because its target still
// has an old copy.

func (o *Operator) describePlan(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) api.Plan {
	out := api.Plan{
		Kind:             string(p.Kind),
		Nodes:            api.FormatNodeIDs(p.Change.Nodes),
		Peers:            o.peerAddrs(p.Change.Nodes),
		Weight:           p.Weight,
		Zone:             p.Zone,
		Replicas:         p.Replicas,
		Epoch:            uint32(p.Epoch),
		Moves:            api.MigrationSize(p.Size),
		Throttle:         top.Throttle,
		EstimatedSeconds: float64(p.ExpectedMillis) / 1000,
		EstimateBasis:    string(p.EstimateBasis),
		GivenUpBuckets:   p.GivenUpBuckets,
		Flows:            make([]api.Flow, len(p.Transfers)),
		NodeChanges:      make([]api.NodeChange, len(p.Nodes)),
	}
	q := &out.Quorum
	q.Before.N, q.Before.R, q.Before.W = top.Quorum()
	q.After.N, q.After.R, q.After.W = p.Quorum()
	out.NodeTolerance = api.ToleranceChange(p.Tolerance)
	out.ZoneTolerance = (*api.ToleranceChange)(p.Zones)
	for i, f := range p.Transfers {
		out.Flows[i] = api.Flow{
			To:      f.To.String(),
			ToPeer:  o.cfg.Nodes.PeerAddr(f.To),
			Buckets: f.Size.Buckets,
			Bytes:   f.Size.Bytes,
		}
		if f.From != 0 {
			out.Flows[i].From, out.Flows[i].FromPeer = f.From.String(), o.cfg.Nodes.PeerAddr(f.From)
		}
	}
	for i, s := range p.Nodes {
		to := &out.NodeChanges[i]
		*to = api.NodeChange{
			Node:           s.Node.String(),
			Peer:           o.cfg.Nodes.PeerAddr(s.Node),
			State:          s.State.String(),
			Weight:         s.Weight,
			ReplicasBefore: s.ReplicasBefore,
			ReplicasAfter:  s.ReplicasAfter,
			IdealAfter:     s.IdealAfter,
			IdealBefore:    s.IdealBefore,
			Bytes:          api.SizeChange{Before: s.BytesBefore, Peak: s.BytesPeak, After: s.BytesAfter},
			StoreBytes:     api.SizeChange{Before: s.UsedBefore, Peak: s.UsedPeak, After: s.UsedAfter},
		}
		if s.State == topology.Leaving {
			to.State = "removed"
		}
	}
	// A plan with blocking warnings runs only with --force.
	out.BlockingWarnings = blockingWarnings(&top.View, p, loads)
	out.Warnings = append(planWarnings(top, p, loads), out.BlockingWarnings...)
	return out
}

// describeGivenUp names the nodes whose lost replicas p discards.
func describeGivenUp(p *topology.Plan) string {
	if len(p.Change.Nodes) == 0 {
		return "the lost data"
	}
	return strings.Join(api.FormatNodeIDs(p.Change.Nodes), " or ")
}

// explainUnevenShare returns why p leaves nodes with data out of proportion to their weights.
func explainUnevenShare(p *topology.Plan) string {
	switch {
	case p.Kind == topology.KindReplace:
		return "only the old node's buckets move; run 'unkai rebalance' to even out the data"
	case p.Zones != nil:
		return "replicas must be in different zones, and the zones differ in total weight"
	}
	return "some buckets cannot move"
}

// planWarnings lists the risks that an operator should see before confirming p. It never returns
// nil.
func planWarnings(top *topology.Topology, p *topology.Plan, loads []topology.NodeLoad) []string {
	out := []string{}
	warn := func(cond bool, format string, args ...any) {
		if cond {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	before, _, _ := top.Quorum()
	after, _, _ := p.Quorum()
	warn(p.GivenUpBuckets > 0, "%d of %d buckets DISCARD their lost replicas: acknowledged writes that no other replica stores ARE "+
		"LOST PERMANENTLY; do not continue if %s can be recovered", p.GivenUpBuckets, top.Buckets, describeGivenUp(p))
	lost := top.CountLost()
	warn(lost > 0 && !p.GiveUpLost,
		"%d buckets have permanently lost their quorum and will not move; 'unkai rebalance --give-up-lost' "+
			"makes them available with the remaining data", lost)
	warn(after < before && p.Kind != topology.KindReplicas,
		"fewer than %d nodes remain: each key will have %s instead of %d",
		top.N, humanize.Plural(after, "replica"), before)
	missingNodes := p.Replicas - len(top.AttachedNodes())
	warn(missingNodes > 0, "each key will have %s until %s",
		humanize.Plural(after, "replica"), formatJoining(missingNodes))
	warn(p.Tolerance.After < p.Tolerance.Before, "fault tolerance after the job drops to %d (from %d) node failures",
		max(p.Tolerance.After, 0), max(p.Tolerance.Before, 0))
	warn(p.Tolerance.During < p.Tolerance.Before, "fault tolerance during the job drops to %d (from %d) node failures",
		max(p.Tolerance.During, 0), max(p.Tolerance.Before, 0))
	if z := p.Zones; z != nil {
		warn(z.After < z.Before, "fault tolerance after the job drops to %d (from %d) zone failures",
			max(z.After, 0), max(z.Before, 0))
	}
	for _, s := range p.UnevenNodes() {
		zone := ""
		if s.Zone != "" {
			zone = fmt.Sprintf(" in zone %q", s.Zone)
		}
		warn(true, "node %v%s will store %.0f %% of the target for its weight: %s",
			s.Node, zone, 100*float64(s.ReplicasAfter)/s.IdealAfter, explainUnevenShare(p))
	}
	warn(p.WaitingBuckets > 0, "%d buckets have too few live replicas and will not move until more nodes are up",
		p.WaitingBuckets)
	for _, id := range p.NoSpace {
		full := ""
		if slices.ContainsFunc(loads, func(l topology.NodeLoad) bool { return l.Node == id && l.Full }) {
			full = "is full and "
		}
		warn(true, "node %v %shas too little free space for the data it would receive", id, full)
	}
	retired := top.RetiredNodes()
	for _, l := range loads {
		isInPlan := slices.Contains(p.Change.Nodes, l.Node)
		if !isInPlan && slices.Contains(retired, l.Node) {
			continue
		}
		if !l.Alive && isRemovedByPlan(p, l.Node) && top.HasEventualKeys() {
			warn(p.GiveUpLost, "writes to always-writable keys that only node %v stores ARE LOST PERMANENTLY", l.Node)
			warn(!p.GiveUpLost && p.DiskLost,
				"node %v cannot rejoin; if it is only unreachable, omit --disk-lost to keep the writes "+
					"to always-writable keys that only it stores", l.Node)
			warn(!p.GiveUpLost && !p.DiskLost,
				"node %v will be retired: if it returns, it hands off its writes to always-writable "+
					"keys; until then, tombstones of such keys are not purged; if its disk is lost, add --disk-lost to remove it", l.Node)
		}
		warn(!l.Alive, "node %v is unreachable, so its data size is an estimate", l.Node)
	}
	return out
}

func formatJoining(n int) string {
	if n == 1 {
		return "1 more node joins"
	}
	return fmt.Sprintf("%d more nodes join", n)
}

// DescribeJobs describes the running job and the job history in top.
func (o *Operator) DescribeJobs(top *topology.Topology) api.JobList {
	autoReplaceDelay := time.Duration(top.AutoReplaceAfter) * time.Millisecond
	out := api.JobList{
		Epoch:              uint32(top.Epoch),
		Throttle:           top.Throttle,
		AutoReplaceSeconds: autoReplaceDelay.Seconds(),
		Ended:              make([]api.Job, len(top.JobHistory)),
	}
	if top.Job != nil {
		j := o.describeJob(top, top.Job)
		out.Running = &j
	}
	for i := range top.JobHistory {
		out.Ended[i] = o.describeJob(top, &top.JobHistory[i])
	}
	return out
}

// describeJob describes a running or ended job. For a running one, it also records a progress sample, and
// estimates the remaining time from the recent samples.
func (o *Operator) describeJob(top *topology.Topology, j *topology.Job) api.Job {
	out := api.Job{
		ID:              j.ID,
		Kind:            string(j.Kind),
		Nodes:           api.FormatNodeIDs(j.Nodes),
		Peers:           o.peerAddrs(j.Nodes),
		Weight:          j.Weight,
		Zone:            j.Zone,
		Replicas:        j.Replicas,
		Auto:            j.Auto,
		State:           api.JobRunning,
		StartedAt:       j.StartedAt,
		EndedAt:         j.EndedAt,
		Planned:         api.MigrationSize(j.Planned),
		Migrated:        api.MigrationSize(j.Migrated),
		ExpectedSeconds: float64(j.ExpectedMillis) / 1000,
		PausedSeconds:   float64(j.PausedFor) / 1000,
		Names:           o.hostNames(j.Nodes),
	}
	for _, id := range top.RetiredNodes() {
		if slices.Contains(j.Nodes, id) && !o.cfg.Nodes.IsReachable(id) {
			out.RetiredNodes = append(out.RetiredNodes, id.String())
		}
	}
	for _, id := range j.UnresponsiveNodes {
		out.UnresponsiveNodes = append(out.UnresponsiveNodes, o.formatNode(id))
	}
	if j.ReturnedNode != 0 {
		out.ReturnedNode = o.formatNode(j.ReturnedNode)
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
	switch moved, planned := workUnits(j); {
	case planned > 0:
		out.Progress = min(1, float64(moved)/float64(planned))
	case !j.HasDeferred:
		out.Progress = 1 // no bucket has to migrate
	}
	if j.EndedAt != 0 {
		return out
	}
	now := o.cfg.Now()
	if j.PausedAt != 0 {
		out.PausedSeconds += float64(max(0, now-j.PausedAt)) / 1000
	}
	out.WaitReasons, out.Blocked, out.WaitsForDownNode = o.waitReasons(top)
	o.tracker.recordSample(&top.JobTable, now)
	workPerMilli, bytesPerMilli := o.tracker.recentSpeed(j, now)
	out.Rate = bytesPerMilli * 1000
	if out.State == api.JobRunning && !out.Blocked && workPerMilli > 0 {
		moved, planned := workUnits(j)
		out.SecondsLeft = float64(planned-moved) / workPerMilli / 1000
	}
	return out
}

// waitReasons lists what the running job is waiting for. stuck is true if the job needs a node or
// an operator to act, and not just more time or to be resumed.
// waitsForDownNode is true if some buckets cannot migrate until an unreachable node returns.
func (o *Operator) waitReasons(top *topology.Topology) (out []string, stuck, waitsForDownNode bool) {
	addReason := func(cond bool, format string, args ...any) {
		if cond {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	alive := sliceutil.Count(top.Managers, o.cfg.Nodes.IsReachable)
	addBlocker := func(cond bool, format string, args ...any) {
		addReason(cond, format, args...)
		stuck = stuck || cond
	}
	addBlocker(2*alive <= len(top.Managers), "a majority of the managers: %d of %d are up", alive, len(top.Managers))
	addReason(top.Job.Paused, "'unkai job resume': the job is paused")
	lost := top.CountLost()
	addReason(lost > 0, "%d buckets that have permanently lost their quorum; see 'unkai detach --give-up-lost'", lost)
	full := FullReceivers(&top.Placement, o.cfg.Nodes.IsFull)
	for _, id := range full {
		addBlocker(true, "free space on node %s, which is full (free up space or run 'unkai job cancel')",
			o.formatNode(id))
	}
	// Count the buckets by migration phase. A queued bucket has not started. A joining one is being copied
	// to its new replicas, and a leaving one waits for its old replicas to be released. Some joining
	// buckets are not copied: they lack live replicas, a full node rejects them, or they only lose
	// replicas (shrinking).
	var lackingReplicas, joining, leaving, queued, rejected, shrinking int
	for b := range top.Buckets {
		r := top.Route(kv.Bucket(b))
		switch {
		case len(top.ReplicaSets[b].Queued) > 0:
			queued++
			continue
		case !r.Migrating:
			continue
		case !r.Joining:
			leaving++
			continue
		}
		joining++
		liveCurrent, liveJoining := 0, 0
		for i, id := range r.Members {
			if o.cfg.Nodes.IsReachable(id) && r.Write.Current.Members.Has(i) {
				liveCurrent++
			}
			if o.cfg.Nodes.IsReachable(id) && r.Write.Joining.Members.Has(i) {
				liveJoining++
			}
		}
		// Members lists the current replicas first, and then the nodes that are only in the joining set.
		receivers := r.Members[r.Write.Current.Members.Count():]
		receiverDown := slices.ContainsFunc(receivers, func(id kv.NodeID) bool {
			return !o.cfg.Nodes.IsReachable(id)
		})
		if receiverDown || liveCurrent < r.Write.Current.Required || liveJoining < r.Write.Joining.Required {
			lackingReplicas++
		} else if slices.ContainsFunc(receivers, func(id kv.NodeID) bool { return slices.Contains(full, id) }) {
			rejected++
		} else if r.Write.Joining.Members&^r.Write.Current.Members == 0 {
			shrinking++
		}
	}
	unreachable := slices.DeleteFunc(top.NodeIDs(), o.cfg.Nodes.IsReachable)
	unreachableNames := make([]string, len(unreachable))
	for i, id := range unreachable {
		unreachableNames[i] = o.formatNode(id)
	}
	unstartable := 0 // queued buckets that cannot start because of unreachable nodes
	if !top.Job.Paused {
		// The first argument limits concurrent copies. This value is too high to exclude a bucket.
		unstartable = queued - len(top.StartableBuckets(2*top.Buckets, unreachable...))
	}
	addBlocker(lackingReplicas+unstartable > 0, "unreachable replicas of %d buckets: %s%s",
		lackingReplicas+unstartable, strings.Join(unreachableNames, ", "), autoCancelNote(top, unreachable))
	copying := joining - lackingReplicas - rejected - shrinking
	addReason(copying > 0, "%d buckets to be copied to their new replicas", copying)
	addReason(shrinking > 0, "%d buckets to be repaired before their extra replicas are dropped", shrinking)
	addReason(queued > unstartable, "%d queued buckets to start migrating", queued-unstartable)
	deferred := top.CountDeferred(unreachable...)
	addReason(deferred > 0, "%d deferred buckets to migrate again after the others finish", deferred)
	addReason(leaving > 0, "old replicas to acknowledge that %d buckets have moved", leaving)
	if top.Job.HasDeferred && top.CountMigrating() == 0 {
		pendingDelete := slices.DeleteFunc(slices.Clone(top.Nodes), func(m topology.Node) bool {
			return len(top.PendingDeletes(m.Seat)) == 0
		})
		for _, m := range pendingDelete {
			addReason(true, "node %s to drop its old copies of %d buckets%s",
				o.formatNode(m.ID), len(top.PendingDeletes(m.Seat)), autoCancelNote(top, unreachable))
		}
	}
	return append(out, o.drainWaitReasons(top)...), stuck, lackingReplicas+unstartable > 0 && len(unreachable) > 0
}

// autoCancelNote returns a note on the auto-cancel timeout if the running job is automatic and
// waits for an unreachable node. Otherwise it returns "".
func autoCancelNote(top *topology.Topology, unreachable []kv.NodeID) string {
	isUnreachable := func(id kv.NodeID) bool { return slices.Contains(unreachable, id) }
	j := top.Job
	if !j.Auto || j.Paused || j.Outcome != topology.JobRunning || !slices.ContainsFunc(top.AwaitedNodes(), isUnreachable) {
		return ""
	}
	return fmt.Sprintf("; the job is cancelled automatically if a receiving node is unreachable for %v",
		time.Duration(top.AutoCancelTimeout())*time.Millisecond)
}
