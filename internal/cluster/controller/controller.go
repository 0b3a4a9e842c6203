package controller

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

const (
	// pollInterval is the usual time between two polls.
	pollInterval = 250 * time.Millisecond
	// idlePollInterval applies while there is nothing to do. NotifyChange ends the idle state.
	idlePollInterval = time.Second
	// minPollInterval applies right after a change while a job is active. The interval then grows
	// to a quarter of the time since that change, up to pollInterval.
	minPollInterval = 10 * time.Millisecond
	// maxCommitDelay is how long the leader waits before it commits partial progress. Each topology
	// change costs every node some work.
	maxCommitDelay = time.Second
)

// finishTimeout limits the commit of a pending proposal, so that polls continue while the managers lack a majority.
const finishTimeout = 10 * time.Second

// Controller advances the topology automatically. Every node runs one, but only the leader's acts.
type Controller struct {
	cfg              Config
	joinedAt         map[kv.NodeID]time.Time // when each unattached node became reachable
	unreachableSince map[kv.NodeID]time.Time // holds exactly the members that the last poll could not reach
	lastPoll         time.Time               // see maxPollPause
	lastEndedJobID   int                     // last job seen by resetAfterOperatorCancel
	replaceBlocked   string                  // why a dead node is not replaced; logged once
	attachBlocked    string                  // why new nodes are not attached; logged once
	choice           spareChoice             // the spare node picked to replace a dead one
	// The cooldowns limit the time that is spent on planning each kind of automatic job.
	replaceCooldown     cooldown
	attachCooldown      cooldown
	rereplicateCooldown cooldown
	lastReturnCheck     time.Time   // see returnCheckInterval
	drained             []kv.NodeID // leaving nodes that hold no buckets
	drainedAt           time.Time   // start of the drain timeout
	rereplicateEpoch    kv.Epoch    // last epoch checked for missing replicas
	summary             bucketSummary
	changed             wait.Signal
	epoch               kv.Epoch     // last epoch seen
	epochSeenAt         time.Time    // when epoch was first seen
	leaderSince         atomic.Int64 // see LeaderSince
}

// LeaderSince returns when this node became the leader, in Unix milliseconds, or 0 if it is not.
func (ctl *Controller) LeaderSince() int64 { return ctl.leaderSince.Load() }

func (ctl *Controller) setLeader(isLeader bool) {
	switch since := ctl.leaderSince.Load(); {
	case isLeader && since == 0:
		ctl.leaderSince.Store(ctl.cfg.Now())
	case !isLeader && since != 0:
		ctl.leaderSince.Store(0)
	}
}

// New returns a Controller.
func New(cfg Config) *Controller {
	return &Controller{
		cfg:              cfg,
		joinedAt:         map[kv.NodeID]time.Time{},
		unreachableSince: map[kv.NodeID]time.Time{},
		changed:          wait.NewSignal(),
	}
}

// NotifyChange signals a new topology or a change in a node's reachability. It does not block.
func (ctl *Controller) NotifyChange() { ctl.changed.Notify() }

// Run polls the topology until ctx ends, and reconciles it while this node is the leader.
func (ctl *Controller) Run(ctx context.Context) {
	// The extra millisecond keeps polls from coinciding with heartbeats, which carry their results.
	// The order of the two would be nondeterministic in simulation.
	timer := time.NewTimer(pollInterval + time.Millisecond)
	defer timer.Stop()
	idle := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-ctl.changed:
			if idle && ctl.canLead(ctl.cfg.Managers.Topology()) {
				idle = false
				timer.Reset(pollInterval)
			}
			continue
		case <-timer.C:
		}
		top := ctl.cfg.Managers.Topology()
		ctl.trackLiveness(top)
		if top.Epoch != ctl.epoch || ctl.epochSeenAt.IsZero() {
			ctl.epoch, ctl.epochSeenAt = top.Epoch, time.Now()
		}
		isLeader := top.Leader(ctl.cfg.Nodes.InServiceFunc(top), ctl.cfg.Nodes.IsReachable) == ctl.cfg.Self
		ctl.cfg.OnPoll(top)
		ctl.setLeader(isLeader)
		if isLeader {
			ctl.reconcile(ctx, top)
			ctl.cfg.OnForecasts(ctl.buildForecasts(ctl.cfg.Managers.Topology()))
		} else {
			clear(ctl.joinedAt) // only the leader tracks joins
		}
		ctl.lastPoll = time.Now()
		delay := pollInterval
		if isLeader {
			delay = ctl.nextPollDelay(ctl.cfg.Managers.Topology())
		}
		top = ctl.cfg.Managers.Topology()
		idle = !ctl.canLead(top) || ctl.isIdle(top)
		if idle {
			delay = idlePollInterval
		}
		// The delay starts now, so that this node's transfers have time to see the new topology.
		timer.Reset(delay)
	}
}

// canLead reports whether this node is a manager. The other nodes only observe, so they poll rarely.
func (ctl *Controller) canLead(top *topology.Topology) bool {
	return slices.Contains(top.Managers, ctl.cfg.Self)
}

// nextPollDelay returns the leader's pause before its next poll; see minPollInterval.
func (ctl *Controller) nextPollDelay(top *topology.Topology) time.Duration {
	switch {
	case ctl.summarizeBuckets(top).migrating == 0 && !ctl.summarizeBuckets(top).pendingDeletes &&
		(top.Job == nil || top.Job.Paused):
		return pollInterval
	case top.Epoch != ctl.epoch: // the topology has just changed
		return minPollInterval
	}
	return min(max(time.Since(ctl.epochSeenAt)/4, minPollInterval), pollInterval)
}

// isIdle reports whether there is nothing to do or wait for.
func (ctl *Controller) isIdle(top *topology.Topology) bool {
	summary := ctl.summarizeBuckets(top)
	switch {
	case summary.migrating > 0 || summary.pendingDeletes || summary.underReplicated:
		return false
	case top.Job != nil || top.ChangingNamespace() != nil || len(ctl.unreachableSince) > 0:
		return false
	case top.Epoch != ctl.epoch || ctl.cfg.Managers.HasPendingProposal():
		return false
	}
	return !slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return n.State != topology.Attached })
}

// reconcile takes the leader's next step. The package comment lists the steps.
func (ctl *Controller) reconcile(ctx context.Context, top *topology.Topology) {
	if ctl.cfg.Managers.HasPendingProposal() {
		ctx, cancel := context.WithTimeout(ctx, finishTimeout)
		defer cancel()
		err := ctl.cfg.Managers.FinishProposal(ctx)
		ctl.cfg.Retries.Record(retries.Jobs, 0, err)
		if err != nil {
			ctl.cfg.Log.Warn("failed to commit a proposed topology; retrying", "err", err, "hint", managersHint)
		}
		return
	}
	ctl.replaceManagers(ctx, top)
	ctl.addMissingManagers(ctx, top)
	switch { // Each function reports whether it has acted, which ends this poll.
	case ctl.cancelExpiredModeChange(ctx, top):
	case ctl.cancelReplacement(ctx, top):
	case ctl.cancelStalledJob(ctx, top):
	case ctl.summarizeBuckets(top).migrating > 0:
		ctl.advanceMigrations(ctx, top)
	case ctl.confirmDeletes(ctx, top):
	case top.Job != nil:
		ctl.advanceJob(ctx, top)
	case ctl.removeDrainedNodes(ctx, top):
	case ctl.attachNewNodes(ctx, top):
	case ctl.rereplicate(ctx, top):
	default:
		ctl.replaceDeadNode(ctx, top)
	}
}

// advanceJob advances a job that has no migrating buckets, which usually ends it.
//
// The end of a job also removes the drained nodes. checkDraining delays it while they have clients, up to a timeout,
// or records to hand off. An unreachable or slow node delays nothing, but stays in the topology if it may hold the
// only copy of some writes.
func (ctl *Controller) advanceJob(ctx context.Context, top *topology.Topology) {
	next, ok := top.AdvanceJob(nil /* size */, 0 /* now */) // a dry run, which is not committed
	if !ok {
		return // the job is waiting
	}
	var unreachable []kv.NodeID
	if next.Job == nil {
		var mustWait bool
		unreachable, mustWait = ctl.checkDraining(ctx, top)
		if mustWait {
			return
		}
	}
	loads := ctl.cfg.Nodes.FetchLoads(ctx, top)
	size := top.EstimateBucketSizes(loads)
	slow := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool { return !ctl.isSkipped(id) })
	unreachable = slices.Concat(unreachable, topology.UnreachableNodes(loads), slow)
	next, ok = top.AdvanceJob(size, ctl.cfg.Now(), unreachable...)
	if !ok || !ctl.commit(ctx, top, "advance a job", next) {
		return
	}
	if handoffPending := next.HandoffPending(); len(handoffPending) > 0 {
		ctl.cfg.Log.Warn("retired an unreachable node that may store the only copy of some writes",
			"nodes", api.FormatNodeIDs(handoffPending),
			"hint", "restart the node so that it hands off its always-writable keys; if its disk is lost, run 'unkai "+
				"detach NODE --disk-lost'")
	}
}

// confirmDeletes records in the topology which former replicas have deleted their bucket copies. It reports whether
// the topology changed.
func (ctl *Controller) confirmDeletes(ctx context.Context, top *topology.Topology) bool {
	if !ctl.summarizeBuckets(top).pendingDeletes {
		return false
	}
	deleted := map[kv.Seat][]kv.Bucket{}
	deleting := slices.DeleteFunc(slices.Clone(top.Nodes), func(m topology.Node) bool {
		return !ctl.isUsable(m.ID) || len(top.PendingDeletes(m.Seat)) == 0
	})
	confirmed := 0
	for seat, report := range ctl.fetchProgress(ctx, top, deleting) {
		deleted[seat] = report.Dropped
		confirmed += len(report.Dropped)
	}
	pending := 0
	for _, m := range deleting {
		pending += len(top.PendingDeletes(m.Seat))
	}
	waitsForMore := confirmed < pending && time.Since(ctl.epochSeenAt) < maxCommitDelay
	if confirmed == 0 || waitsForMore {
		return false
	}
	return ctl.commit(ctx, top, "record deleted bucket copies", top.ConfirmDeletes(deleted))
}

// removeDrainedNodes removes the leaving nodes that hold no buckets, once checkDraining allows it. It
// reports whether the topology changed.
func (ctl *Controller) removeDrainedNodes(ctx context.Context, top *topology.Topology) bool {
	if len(top.DrainedNodes()) == 0 {
		return false
	}
	unreachable, mustWait := ctl.checkDraining(ctx, top)
	next, ok := top.RemoveDrained(unreachable...)
	return ok && !mustWait && ctl.commit(ctx, top, "remove nodes", next)
}

// startAutoJob starts c as an automatic job, and reports whether it did.
func (ctl *Controller) startAutoJob(
	ctx context.Context, top *topology.Topology, c topology.Change, loads []topology.NodeLoad,
) bool {
	size := top.EstimateBucketSizes(loads)
	if len(c.FullNodes) > 0 {
		ctl.cfg.Log.Info("the new job skips nodes that are full",
			"change", string(c.Kind), "nodes", api.FormatNodeIDs(c.FullNodes),
			"hint", "free up space on them, then run 'unkai rebalance'")
	}
	action := string(c.Kind) + " nodes"
	next, err := top.StartJob(c, size, ctl.cfg.Now(), topology.UnreachableNodes(loads)...)
	if err != nil {
		ctl.recordFailure(action, err)
		return false
	}
	next.Job.Auto = true
	return ctl.commit(ctx, top, action, next)
}

// commit proposes next as the successor of top, and reports success. It does nothing if top is out of date.
func (ctl *Controller) commit(ctx context.Context, top *topology.Topology, action string, next topology.Topology) bool {
	committed, err := ctl.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.Epoch != top.Epoch {
			return topology.Topology{}, topology.ErrNoChange
		}
		return next, nil
	})
	switch {
	case errors.Is(err, topology.ErrNoChange):
	case err != nil:
		ctl.recordFailure(action, err)
	default:
		ctl.cfg.Retries.Record(retries.Jobs, 0, nil)
		level := slog.LevelDebug
		if isNotable(top, committed) {
			level = slog.LevelInfo
		}
		ctl.cfg.Log.Log(ctx, level, "topology changed",
			"change", action, "epoch", committed.Epoch, "nodes", len(committed.Nodes),
			"moving", committed.CountMigrating(), "managers", len(committed.Managers))
	}
	return err == nil
}

func (ctl *Controller) recordFailure(action string, err error) {
	ctl.cfg.Retries.Record(retries.Jobs, 0, err)
	ctl.cfg.Log.Warn("failed to change the topology; retrying", "change", action, "err", err, "hint", managersHint)
}

// isNotable reports whether a change affects the nodes, the managers or which job runs. The many
// steps within a job are not notable.
func isNotable(before, after *topology.Topology) bool {
	return before.LastJobID != after.LastJobID || (before.Job == nil) != (after.Job == nil) ||
		!slices.Equal(before.Nodes, after.Nodes) ||
		!slices.Equal(before.Managers, after.Managers)
}

const managersHint = "if this repeats, run 'unkai status' to check that a majority of the managers is reachable"
