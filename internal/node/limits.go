package node

import (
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
		OnEvict:        p.KeyCounter.RecordEviction,
		Log:            n.cfg.Log,
	})
}

var _ frontend.CacheChecker = (*instance)(nil)

func (n *instance) IsEvictable(key []byte) bool { return n.members.Topology().IsEvictable(key) }

// IsEvictable reports whether key belongs to a cache namespace.
func (n *Node) IsEvictable(key []byte) bool { return n.Topology().IsEvictable(key) }
