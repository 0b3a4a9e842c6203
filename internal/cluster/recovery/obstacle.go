package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/health/verdict"
)

// A node that needs an operator to continue a recovery does not exit, because it could then not receive the
// operator's next command. It reports an obstacle as an [api.NextStep], which every survivor's status shows. All
// survivors plan from the inventories, so a store that is damaged after its inventory needs a new request.

// AwaitSpace waits until the disk has enough free space for a copy of the store.
func (p *Participant) AwaitSpace(ctx context.Context) error {
	for {
		space := p.cfg.MeasureSpace()
		if space == nil || space.CopyShortfall == 0 {
			return nil
		}
		if err := p.PauseForSpace(ctx, humanize.Bytes(space.CopyShortfall)+" more", time.Second); err != nil {
			return err
		}
	}
}

// PauseForSpace reports that the node needs an amount of free space, and sleeps for delay.
// A node cannot cancel the recovery after its inventory, because other survivors may rely on its store.
func (p *Participant) PauseForSpace(ctx context.Context, amount string, delay time.Duration) error {
	step := &api.NextStep{
		Text: fmt.Sprintf("node %v needs %s free disk space; the recovery continues when you free it",
			p.cfg.Self, amount),
	}
	if p.pending.Cancellable && !p.cfg.Journal.HasInventory() {
		step.Text += "; if you cannot, cancel the recovery"
		step.Command = "unkai recover --cancel"
	} else {
		step.Text += "; if you cannot, stop that node"
	}
	p.cfg.OnPhase("recovering: waiting for free disk space")
	p.ownObstacle.Store(step)
	defer p.ownObstacle.Store(nil)
	return wait.Sleep(ctx, delay)
}

// AwaitNewRequest reports that the store was damaged after its inventory, and waits until ctx ends.
func (p *Participant) AwaitNewRequest(ctx context.Context) error {
	p.cfg.OnPhase("recovering: the store was damaged during the recovery")
	p.ownObstacle.Store(&api.NextStep{
		Text: fmt.Sprintf(
			"put the files of node %v back and restart it; if you cannot, repeat the recovery with what is left",
			p.cfg.Self),
		Command: api.RecoverCommand(api.FormatNodeIDs(p.listLostNodes())),
	})
	<-ctx.Done()
	return ctx.Err()
}

func (p *Participant) listLostNodes() []kv.NodeID {
	if top := p.cfg.Members.KnownTopology(); top != nil {
		return slices.DeleteFunc(top.NodeIDs(), p.pending.Includes)
	}
	return nil
}

// IsConnected reports whether a node is running and reachable, even if it does not serve.
func (p *Participant) IsConnected(id kv.NodeID) bool {
	return id == p.cfg.Self || p.cfg.Network.IsAlive(id)
}

// restartGrace covers the restarts that are part of a recovery, during which a survivor is unreachable.
// It starts at connectedAt, when this node started or last reached all survivors.
const restartGrace = 10 * time.Second

// NextStep returns the operator's next step during a recovery or a restore, and otherwise nil.
func (p *Participant) NextStep() *api.NextStep {
	if p.pending == nil && !p.isRestoring {
		return nil
	}
	if p.pending != nil && time.Since(*p.connectedAt.Load()) > restartGrace {
		if down := slices.DeleteFunc(p.pending.SurvivorIDs(), p.IsConnected); len(down) > 0 {
			return verdict.NewRecoverStep(api.FormatNodeIDs(down), api.FormatNodeIDs(p.listLostNodes()))
		}
	}
	// pollSurvivors copies the ownObstacle of any survivor, including this node, to anyObstacle.
	if step := p.anyObstacle.Load(); step != nil {
		return new(*step)
	}
	return &api.NextStep{Text: "wait for the recovery to finish"}
}
