package node

import (
	"context"
	"errors"
	"slices"

	"unkai/internal/cluster/watch"
	"unkai/internal/peer"
	"unkai/internal/peer/health"
	"unkai/internal/store"
)

// runHealthMonitor looks for slow nodes until ctx ends. A slow node responds much later than the others,
// and requests avoid it. See docs/decisions/slow-nodes.md.
func (n *instance) runHealthMonitor(ctx context.Context, p *components) {
	src := health.Sources{
		RequestTimeout: n.cfg.RequestTimeout,
		Load:           n.keys.describeLoad,
		// Writes wait for the handover permits of a busy node. Requesting them all at once keeps that period short.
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

// flusher commits flushes.
type flusher interface {
	Flush(at int64) error
	FlushPrefix(prefix []byte, at int64) error
}

// commitFlush runs a flush on this node. A slow node first tries the others, because a flush writes to
// the disk of the node that commits it.
func (s *clusterServices) commitFlush(flush func(flusher) error) error {
	if view := s.health.Peers(); view.CanSkip(s.id) {
		others := slices.DeleteFunc(s.members.Topology().NodeIDs(), view.IsSlow)
		if err := flush(watch.Flusher{Network: s.members.Network(), Nodes: others}); !errors.Is(err, watch.ErrNotSent) {
			return err
		}
	}
	return flush(s.members.Flusher)
}
