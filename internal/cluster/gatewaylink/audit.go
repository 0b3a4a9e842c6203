package gatewaylink

import (
	"context"
	"time"

	"unkai/internal/api"
)

const (
	// eventTimeout is short, because a gateway sends events one at a time and drops new ones when its
	// queue is full.
	eventTimeout = 2 * time.Second
	// maxEventAttempts limits the nodes that ReportEvent tries.
	maxEventAttempts = 3
)

// ReportEvent sends an audit event of this gateway to one node, which lists it among the cluster's
// events. It reports whether a node has stored the event.
func (w *Watcher) ReportEvent(ctx context.Context, e *api.Event) bool {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	nodes := w.listNodes(w.isUsable)
	for _, id := range nodes[:min(len(nodes), maxEventAttempts)] {
		// NoWait requests an immediate reply instead of a long poll. If the reply is lost, the next node may
		// store the event too.
		resp, err := callNode(ctx, w.cfg.Network, id, request{Event: e, NoWait: true})
		if err == nil && resp.EventStored {
			return true
		}
	}
	return false
}
