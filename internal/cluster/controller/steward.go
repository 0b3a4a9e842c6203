// Package controller brings the topology forward by itself: it attaches nodes that have
// joined, takes each job to its end, and has others take the place of the dead.
package controller

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

const (
	// lookEvery is how often a steward looks whether the topology should
	// change.
	lookEvery = 250 * time.Millisecond
	// lookIdle is that while all is as it should be: then Changed tells when it is not any more.
	lookIdle = time.Second
	// lookSoon is how soon it looks again while something is on its way. When that
	// lasts, it looks less often: after a quarter of the time since the last change.
	lookSoon = 10 * time.Millisecond
	// partsAfter is after what time it does a part of what is to be done: each change
	// costs every node some work.
	partsAfter = time.Second
)

// errNothing: the topology is as it should be.
var errNothing = errors.New("nothing to change")

// changeLimit is how long it tries to have a change decided.
const changeLimit = 10 * time.Second

// Controller brings the topology forward: it attaches nodes that have joined, and
// takes each job to its end. Every node has one, and that of the first manager
// that serves works; all that it needs to know is in the topology. Should two work at
// once, for a moment or because they do not see the same nodes, the managers decide one
// change after the other all the same, each made of the one before.
type Controller struct {
	cfg     Config
	joined  map[unkai.NodeID]time.Time // recognised, and alive since
	silent  map[unkai.NodeID]time.Time // not alive since
	watched time.Time                  // last
	heeded  int                        // the job that had ended last
	refused string                     // why a dead node is not replaced; said once
	waiting string                     // why nodes that joined are not attached; said once
	chosen  chosen                     // in the place of a dead node
	replace cooldown                   // whether one may be replaced
	join    cooldown                   // whether they may be attached
	fill    cooldown                   // whether buckets may be re-replicated
	sought  time.Time                  // when all were asked whether a dead node is back
	emptied []unkai.NodeID             // leaving nodes that hold nothing any more
	stayed  time.Time                  // since when they stay
	looked  unkai.Epoch                // whether there is something to re-replicate
	seen    overview
	changed chan struct{}
	epoch   unkai.Epoch  // that was seen last
	since   time.Time    // when it was seen first
	works   atomic.Int64 // see Works
}

// LeaderSince is since when it is this steward that brings the topology forward, in milliseconds
// since 1970; 0: it is another one.
func (s *Controller) LeaderSince() int64 { return s.works.Load() }

func (s *Controller) note(works bool) {
	switch since := s.works.Load(); {
	case works && since == 0:
		s.works.Store(s.cfg.Now())
	case !works && since != 0:
		s.works.Store(0)
	}
}

// New makes one that has seen nothing.
func New(cfg Config) *Controller {
	return &Controller{cfg: cfg, joined: map[unkai.NodeID]time.Time{}, silent: map[unkai.NodeID]time.Time{}, changed: make(chan struct{}, 1)}
}

// NotifyChange tells of a new topology, and that a node was lost or is back. It does not block.
func (s *Controller) NotifyChange() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Run looks at the topology now and then, and works when it is this node's turn, until
// ctx ends.
func (s *Controller) Run(ctx context.Context) {
	// Never at the very moment of a greeting, which tells what it has found: in the
	// simulation either would come first now and then.
	next := time.NewTimer(lookEvery + time.Millisecond)
	defer next.Stop()
	idle := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
			if idle {
				idle = false
				next.Reset(lookEvery)
			}
			continue
		case <-next.C:
		}
		top := s.cfg.Managers.Topology()
		s.watch(top)
		if top.Epoch != s.epoch || s.since.IsZero() {
			s.epoch, s.since = top.Epoch, time.Now()
		}
		works := top.Leader(s.cfg.Nodes.InServiceFunc(top), s.cfg.Nodes.IsReachable) == s.cfg.Self
		s.cfg.OnPoll(top)
		s.note(works)
		if works {
			s.step(ctx, top)
			s.cfg.OnForecasts(s.forecast(s.cfg.Managers.Topology()))
		} else {
			clear(s.joined) // of which only who works keeps count
		}
		s.watched = time.Now()
		pause := lookEvery
		if works {
			pause = s.pause(s.cfg.Managers.Topology())
		}
		if idle = s.idle(s.cfg.Managers.Topology()); idle {
			pause = lookIdle
		}
		// From now on: this node's mover has to hear of what was decided, too.
		next.Reset(pause)
	}
}

// pause is after what time to look again.
func (s *Controller) pause(top *topology.Topology) time.Duration {
	switch {
	case s.overview(top).moving == 0 && !s.overview(top).deletes && (top.Job == nil || top.Job.Paused):
		return lookEvery
	case top.Epoch != s.epoch: // it has just changed
		return lookSoon
	}
	return min(max(time.Since(s.since)/4, lookSoon), lookEvery)
}

// idle reports whether nothing has to be done or waited for.
func (s *Controller) idle(top *topology.Topology) bool {
	v := s.overview(top)
	return v.moving == 0 && !v.deletes && !v.underReplicated && top.Job == nil && top.ChangingNamespace() == nil && len(s.silent) == 0 &&
		top.Epoch == s.epoch && !s.cfg.Managers.HasPendingProposal() &&
		!slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return n.State != topology.Attached })
}

func (s *Controller) step(ctx context.Context, top *topology.Topology) {
	if s.cfg.Managers.HasPendingProposal() {
		ctx, cancel := context.WithTimeout(ctx, changeLimit)
		defer cancel()
		if err := s.cfg.Managers.FinishProposal(ctx); err != nil {
			s.cfg.Log.Warn("failed to commit a proposed topology; retrying", "err", err, "hint", managersHint)
		}
		return
	}
	s.replaceManagers(ctx, top)
	if s.endRegimeChange(ctx, top) || s.raiseReplaceAfter(ctx, top) || s.cancelReplacement(ctx, top) || s.abandon(ctx, top) {
		return
	}
	if s.overview(top).moving > 0 {
		s.proceed(ctx, top)
		return
	}
	switch {
	case s.deleted(ctx, top):
	case top.Job != nil:
		s.advance(ctx, top)
	case s.depart(ctx, top):
	case s.attach(ctx, top):
	case s.rereplicate(ctx, top):
	default:
		s.replaceDead(ctx, top)
	}
}

// advance takes a job of which nothing is on its way forward, which mostly is to
// its end.
func (s *Controller) advance(ctx context.Context, top *topology.Topology) {
	next, ok := top.AdvanceJob(nil, 0)
	if !ok {
		return // it waits
	}
	var gone []unkai.NodeID
	if next.Job == nil {
		stay := false
		if gone, stay = s.awaitDrained(ctx, top); stay {
			return
		}
	}
	loads := s.cfg.Nodes.FetchLoads(ctx, top)
	size := top.EstimateBucketSizes(loads)
	gone = slices.Concat(gone, topology.UnreachableNodes(loads))
	var owing []unkai.NodeID
	if s.change(ctx, top, "advance a job", func(t *topology.Topology) (topology.Topology, error) {
		next, ok := t.AdvanceJob(size, s.cfg.Now(), gone...)
		if !ok {
			return topology.Topology{}, errNothing
		}
		owing = next.HandoffPending()
		return next, nil
	}) && len(owing) > 0 {
		s.cfg.Log.Warn("a drained node stays a member because it may store the only copy of some writes", "nodes", ids(owing),
			"hint", "restart the node so that it hands off its always-writable keys, or discard those writes with 'unkai "+
				"detach NODE --give-up-lost'")
	}
}

// deleted notes who has deleted its copies of buckets that others hold.
// It reports whether that changed anything.
func (s *Controller) deleted(ctx context.Context, top *topology.Topology) bool {
	if !s.overview(top).deletes {
		return false
	}
	deleted := map[unkai.Seat][]unkai.Bucket{}
	late := slices.DeleteFunc(slices.Clone(top.Nodes), func(m topology.Node) bool {
		return !s.cfg.Nodes.IsReachable(m.ID) || len(top.PendingDeletes(m.Seat)) == 0
	})
	for seat, a := range s.ask(ctx, top, late) {
		if len(a.Dropped) > 0 {
			deleted[seat] = a.Dropped
		}
	}
	told := 0
	for _, list := range deleted {
		told += len(list)
	}
	left := 0
	for _, m := range late {
		left += len(top.PendingDeletes(m.Seat))
	}
	if told == 0 || told < left && time.Since(s.since) < partsAfter {
		return false
	}
	return s.change(ctx, top, "record deleted bucket copies", func(t *topology.Topology) (topology.Topology, error) {
		return t.ConfirmDeletes(deleted), nil
	})
}

// depart lets nodes leave that have nothing left.
func (s *Controller) depart(ctx context.Context, top *topology.Topology) bool {
	if len(top.DrainedNodes()) == 0 {
		return false
	}
	gone, stay := s.awaitDrained(ctx, top)
	if _, ok := top.RemoveDrained(gone...); stay || !ok {
		return false
	}
	return s.change(ctx, top, "remove nodes", func(t *topology.Topology) (topology.Topology, error) {
		next, ok := t.RemoveDrained(gone...)
		if !ok {
			return topology.Topology{}, errNothing
		}
		return next, nil
	})
}

// begin begins a job that nobody has asked for.
func (s *Controller) begin(ctx context.Context, top *topology.Topology, c topology.Change, loads []topology.NodeLoad) bool {
	size := top.EstimateBucketSizes(loads)
	if len(c.FullNodes) > 0 {
		s.cfg.Log.Info("the new job skips nodes that are full", "change", string(c.Kind), "nodes", ids(c.FullNodes),
			"hint", "free up space on them, then run 'unkai rebalance'")
	}
	return s.change(ctx, top, string(c.Kind)+" nodes", func(t *topology.Topology) (topology.Topology, error) {
		next, err := t.StartJob(c, size, s.cfg.Now(), topology.UnreachableNodes(loads)...)
		if err == nil {
			next.Job.Auto = true
		}
		return next, err
	})
}

// change has what f makes of a topology, unless there is a newer one: then it is
// time to look again. It reports whether it was decided.
func (s *Controller) change(ctx context.Context, top *topology.Topology, what string, f func(*topology.Topology) (topology.Topology, error)) bool {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	next, err := s.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.Epoch != top.Epoch {
			return topology.Topology{}, errNothing
		}
		return f(t)
	})
	switch {
	case errors.Is(err, errNothing):
	case err != nil:
		s.cfg.Log.Warn("failed to change the topology; retrying", "change", what, "err", err, "hint", managersHint)
	default:
		level := slog.LevelDebug
		if notable(top, next) {
			level = slog.LevelInfo
		}
		s.cfg.Log.Log(ctx, level, "topology changed", "change", what, "epoch", next.Epoch, "nodes", len(next.Nodes), "moving", next.CountMigrating(), "managers", len(next.Managers))
	}
	return err == nil
}

// notable reports whether a change is of what operators know: nodes, managers, and which
// job runs. A job is many others.
func notable(before, after *topology.Topology) bool {
	job := func(t *topology.Topology) int {
		if t.Job == nil {
			return 0
		}
		return t.Job.ID
	}
	return job(before) != job(after) || !slices.Equal(before.Nodes, after.Nodes) || !slices.Equal(before.Managers, after.Managers)
}

const managersHint = "if this repeats, run 'unkai status' to check that a majority of the managers is reachable"
