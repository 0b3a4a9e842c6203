package controller

import (
	"context"

	"unkai/internal/core/topology"
)

// cancelExpiredModeChange cancels a consistency mode change that is past its deadline. The namespace
// rejects writes until the change ends. The node that runs the operator's request normally commits or
// cancels the change itself (package jobs), but that node may have failed. The result reports whether the
// topology changed.
func (ctl *Controller) cancelExpiredModeChange(ctx context.Context, top *topology.Topology) bool {
	if ns := top.ChangingNamespace(); ns == nil || ns.Change.Deadline > ctl.cfg.Now() {
		return false
	}
	next, err := top.CancelModeChange() // It fails only if no mode is changing
	return err == nil && ctl.commit(ctx, top, "cancel a timed-out change of consistency mode", next)
}
