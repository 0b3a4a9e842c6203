package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/disaster"
	"unkai/internal/core/paxos"
)

const (
	gatherInterval = 500 * time.Millisecond
	// gatherDelay is how long restored nodes wait for another one before they continue without it.
	gatherDelay = 10 * time.Second
)

// GatherSnapshots waits for the other nodes that start from snapshots, and then starts a recovery
// that merges them. It returns when ctx ends, which an accepted request causes.
func (p *Participant) GatherSnapshots(ctx context.Context) error {
	p.cfg.OnPhase("restoring: looking for the other nodes")
	p.cfg.Log.Warn("starting from a snapshot because of --restored; waiting for the other restored nodes",
		"hint", "start them with --restored too, and omit it at the next start; writes that no snapshot holds are lost")
	present, changedAt := 0, time.Now()
	for {
		s, err := p.runSurvey(ctx)
		if err == nil {
			if len(s.reports) != present {
				present, changedAt = len(s.reports), time.Now()
			}
			err = p.tryRestore(s, time.Since(changedAt))
		}
		if err != nil {
			p.cfg.OnPhase("restoring: " + err.Error())
		}
		if err := wait.Sleep(ctx, gatherInterval); err != nil {
			return err
		}
	}
}

// tryRestore starts the recovery, or returns why this node does not.
func (p *Participant) tryRestore(s *survey, waited time.Duration) error {
	managers := 0
	for _, id := range s.top.Managers {
		if s.reports[id] != nil {
			managers++
		}
	}
	switch {
	case s.latestRequest() != nil:
		return errors.New("waiting for a running recovery")
	case len(s.reports) == len(s.top.Nodes):
	case managers >= paxos.Majority(len(s.top.Managers)) && waited >= gatherDelay:
	default:
		return fmt.Errorf("%d of %d nodes have started with --restored; start the others, or run 'unkai recover --lost NODE,…'", len(s.reports), len(s.top.Nodes))
	}
	req, err := p.newRequest(s)
	if err != nil {
		return err
	}
	req.AwaitOthers = true
	plan, err := disaster.NewPlan(req, s.listPreviews())
	if err != nil {
		return err
	}
	if len(plan.Lost) > 0 && s.find(func(r *report) bool { return !r.IsMemory }) != 0 {
		return fmt.Errorf("no snapshot holds %d of the buckets; put the missing stores back and restart their nodes, or run 'unkai recover' to accept the loss", len(plan.Lost))
	}
	if first := s.find(func(r *report) bool { return r.Restoring }); first != p.cfg.Self {
		return fmt.Errorf("waiting for node %v to merge the snapshots", first)
	}
	return p.acceptRequest(req)
}
