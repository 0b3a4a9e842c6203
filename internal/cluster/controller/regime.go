package controller

import (
	"context"

	"unkai/internal/core/topology"
)

// endRegimeChange cancels the change of a namespace's regime if whoever asked for it has not
// ended it in time: the namespace's keys cannot be changed until then.
func (s *Controller) endRegimeChange(ctx context.Context, top *topology.Topology) bool {
	if ns := top.ChangingNamespace(); ns == nil || ns.Change.Deadline > s.cfg.Now() {
		return false
	}
	return s.change(ctx, top, "cancel a timed-out change of consistency mode", func(t *topology.Topology) (topology.Topology, error) {
		return t.CancelModeChange()
	})
}
