package node

import (
	"context"

	"unkai/internal/peer"
	"unkai/internal/peer/slownodes"
	"unkai/internal/store"
)

// runHealthMonitor looks for slow nodes until ctx ends. A slow node responds much later than the others,
// and requests avoid it. See docs/decisions/failure-detection.md#slow-nodes.
func (n *instance) runHealthMonitor(ctx context.Context, p *components) {
	src := slownodes.Sources{
		RequestTimeout: n.cfg.RequestTimeout,
		Load:           n.keys.describeLoad,
		// When a busy node becomes slow, this node may take over its keys. The first write to each bucket then waits
		// for that node's permit (package handover). NotifyChange requests the permits of all buckets in advance, which
		// keeps that period short.
		OnBusyFailover: p.Turns.NotifyChange,
	}
	if disk, ok := p.Engine.(store.DiskMeter); ok {
		src.Disk = disk
	}
	n.health.Run(ctx, src)
}

// clientNetwork returns the network for the requests of clients. The health monitor samples their
// response times.
func (s *clusterServices) clientNetwork() peer.Network { return s.health.Sample(s.members.Network()) }
