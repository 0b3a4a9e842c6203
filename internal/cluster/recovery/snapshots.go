package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/sliceutil"
	"unkai/internal/base/wait"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/health/verdict"
	"unkai/internal/peer"
)

const (
	// gatherInterval is the pause between two surveys of the restored nodes.
	gatherInterval = 500 * time.Millisecond
	// gatherDelay is how long restored nodes wait for another one before they continue without it.
	// Nodes that an operator starts together do not all come up at the same time.
	// The delay restarts when their number changes. Without a majority of the managers, they keep waiting.
	gatherDelay = 10 * time.Second
)

// GatherSnapshots waits for the other nodes that start from snapshots, and then starts a recovery that merges them.
// It returns when ctx ends, which an accepted request causes. A restoring node runs GatherSnapshots instead of
// entering its cluster. The restoring node with the lowest ID starts the recovery.
func (p *Participant) GatherSnapshots(ctx context.Context) error {
	p.cfg.OnPhase("restoring: looking for the other nodes")
	p.cfg.Log.Warn("starting from a snapshot because of --restored; waiting for the other restored nodes",
		"hint", "start them with --restored too, and omit it at the next start; writes that no snapshot holds are lost")
	present, changedAt := 0, time.Now()
	for {
		s, err := p.runSurvey(ctx)
		if err == nil {
			if len(s.reports) != present {
				present = len(s.reports)
				changedAt = time.Now()
			}
			err = p.tryRestore(s, time.Since(changedAt))
		}
		if err != nil {
			p.cfg.OnPhase("restoring: " + err.Error())
		}
		blocked, _ := errors.AsType[blockedError](err)
		p.anyObstacle.Store(blocked.step) // The operator's next step, or nil
		if err := wait.Sleep(ctx, gatherInterval); err != nil {
			return err
		}
	}
}

// blockedError means that a restore needs an operator.
type blockedError struct {
	error
	step *api.NextStep
}

// tryRestore starts the recovery, or returns why this node does not.
func (p *Participant) tryRestore(s *survey, waited time.Duration) error {
	managers := sliceutil.Count(s.top.Managers, func(id kv.NodeID) bool { return s.reports[id] != nil })
	absent := api.FormatNodeIDs(slices.DeleteFunc(s.top.NodeIDs(), func(id kv.NodeID) bool {
		return s.reports[id] != nil
	}))
	// If the snapshot has only one node, ListNewSeeds returns the --join addresses that are new to it. The cluster may
	// have grown since the snapshot, so the node must not continue alone while one of them does not respond.
	silentSeeds := slices.DeleteFunc(p.cfg.Members.ListNewSeeds(), func(name string) bool {
		err := s.dialed[name].err
		return err == nil || errors.Is(err, peer.ErrOtherCluster)
	})
	switch fenced := s.find(func(r *report) bool { return r.IsFenced }); {
	case s.latestRequest() != nil:
		return errors.New("waiting for a running recovery")
	case fenced != 0:
		step := verdict.NewRecoverStep(absent, nil)
		step.Text = "remove --restored, and start the recovered nodes; only if those are lost too, run the command"
		return blockedError{fmt.Errorf("node %v is fenced, because 'unkai recover' continued without it", fenced), step}
	case len(silentSeeds) > 0:
		return blockedError{
			fmt.Errorf("the snapshot has only one node, but --join also lists %s", humanize.ShortList(silentSeeds)),
			&api.NextStep{Text: "start the nodes at those addresses; if they are gone, remove them from --join"},
		}
	case len(s.reports) == len(s.top.Nodes): // All members are present.
	case managers >= paxos.Majority(len(s.top.Managers)) && waited >= gatherDelay: // Continue without the others.
	default:
		return blockedError{
			fmt.Errorf("%d of %d nodes have started with --restored", len(s.reports), len(s.top.Nodes)),
			verdict.NewRecoverStep(absent, nil),
		}
	}
	if err := s.checkSpace(); err != nil {
		return blockedError{errors.New("waiting for free disk space"), &api.NextStep{Text: err.Error()}}
	}
	req := p.newRequest(s)
	req.AwaitOthers = true // The absent members count as late instead of lost, and remain replicas.
	plan, err := disaster.NewPlan(req, s.listPreviews())
	if err != nil {
		return blockedError{err, &api.NextStep{Text: err.Error()}}
	}
	// Only an operator may give up lost buckets, unless all stores are memory stores, which always start empty.
	if len(plan.Lost) > 0 && s.find(func(r *report) bool { return !r.IsMemory }) != 0 {
		return blockedError{
			fmt.Errorf("no snapshot holds %d of the buckets", len(plan.Lost)), verdict.NewRecoverStep(nil, absent),
		}
	}
	if first := s.find(func(r *report) bool { return r.Restoring }); first != p.cfg.Self {
		return fmt.Errorf("waiting for node %v to merge the snapshots", first)
	}
	return p.acceptRequest(req)
}
