package node

import (
	"context"
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/limits"
)

// newLimiter creates the component that enforces the limits of namespaces, and evicts keys from those that are caches.
func (s *clusterServices) newLimiter(p *components) *limits.Limiter {
	return limits.New(limits.Config{
		Self:           s.id,
		Topology:       s.members.View,
		Engine:         p.Engine,
		NamespaceBytes: p.Replica.Trees.NamespaceBytes,
		MayHaveExpired: p.Replica.Sweeps.MayHaveExpired,
		Peers:          s.health.Peers,
		Route:          func(b *kv.Batch) { p.Router.Do(b) }, // The router does not exist yet.
		Now:            s.process.clock.TTLBase,
		Earliest:       s.process.clock.Earliest,
		FetchAccesses:  s.fetchAccesses,
		OnEvict:        p.KeyCounter.RecordEviction,
		Log:            s.cfg.Log,
		Retries:        &s.retries,
	})
}

// accessTimeout is short, because writers may be waiting for the eviction.
const accessTimeout = 200 * time.Millisecond

// fetchAccesses asks another node for the last use and the number of reads of each candidate for an eviction.
func (s *clusterServices) fetchAccesses(id kv.NodeID, request []byte) ([]byte, error) {
	if !s.members.IsReachable(id) {
		return nil, errors.New("the node is unreachable")
	}
	ctx, cancel := context.WithTimeout(context.Background(), accessTimeout+s.members.Network().RoundTrip(id))
	defer cancel()
	return limits.AccessMethod.CallRemote(ctx, s.rpc, id, request)
}

// IsEvictable reports whether key belongs to a cache namespace.
func (n *Node) IsEvictable(key []byte) bool { return n.Topology().IsEvictable(key) }
