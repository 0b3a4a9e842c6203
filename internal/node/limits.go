package node

import (
	"context"
	"errors"
	"time"

	"unkai"
	"unkai/internal/datapath/limits"
	"unkai/internal/server/frontend"
)

func (n *instance) newLimiter(p *components) *limits.Limiter {
	return limits.New(limits.Config{
		Self:           n.id,
		Topology:       n.members.Topology,
		Engine:         p.Engine,
		NamespaceBytes: p.Replica.Trees.NamespaceBytes,
		Route:          func(b *unkai.Batch) { p.Router.Do(b) }, // The router does not exist yet.
		Now:            n.process.clock.Now,
		Earliest:       n.process.clock.Earliest,
		FetchAccesses:  n.fetchAccesses,
		OnEvict:        p.KeyCounter.RecordEviction,
		Log:            n.cfg.Log,
	})
}

// accessTimeout is short, because writers may be waiting for the eviction.
const accessTimeout = 200 * time.Millisecond

func (n *instance) fetchAccesses(id unkai.NodeID, request []byte) ([]byte, error) {
	if !n.members.IsReachable(id) {
		return nil, errors.New("the node is unreachable")
	}
	ctx, cancel := context.WithTimeout(context.Background(), accessTimeout+n.members.Network().RoundTrip(id))
	defer cancel()
	return limits.AccessMethod.CallRemote(ctx, n.inbound.rpc, id, request)
}

var _ frontend.CacheChecker = (*instance)(nil)

func (n *instance) IsEvictable(key []byte) bool { return n.members.Topology().IsEvictable(key) }

// IsEvictable reports whether key belongs to a cache namespace.
func (n *Node) IsEvictable(key []byte) bool { return n.Topology().IsEvictable(key) }
