package node

import (
	"context"
	"net"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/security/audit"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
)

// Node is one running node. Its supervisor runs one instance of the node's components at a time, and
// replaces the instance during a recovery. Each method therefore looks up the current instance.
type Node struct{ supervisor }

// Start opens a node. It returns once the node serves or has begun to wait for a recovery of its data.
// Canceling ctx aborts the startup, but has no effect after Start returns.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Log = audit.HideKeys(cfg.Log)
	n := new(Node)
	if err := n.start(ctx, cfg); err != nil {
		return nil, err
	}
	return n, nil
}

// ID returns the node's ID.
func (n *Node) ID() kv.NodeID { return n.current.Load().id }

// Do executes operations for an in-process client. Pass it to kv.Batch.Run, because one call may complete only
// some of them.
func (n *Node) Do(b *kv.Batch) {
	if err := n.withOpenInstance(func(in *instance) { in.keys.doInProcess(b) }); err != nil {
		b.Reject(err)
	}
}

// ListPage lists keys as listing.Lister does.
func (n *Node) ListPage(ctx context.Context, q *kv.List) (page kv.Page, err error) {
	notOpenErr := n.withOpenInstance(func(in *instance) { page, err = in.keys.ListPage(ctx, q) })
	if notOpenErr != nil {
		return page, notOpenErr
	}
	return page, err
}

// Flush flushes all keys at a time in Unix milliseconds, or immediately if at is 0.
func (n *Node) Flush(at int64) (err error) {
	notOpenErr := n.withOpenInstance(func(in *instance) { err = in.keys.commitFlush(topology.FlushScope{}, at) })
	if notOpenErr != nil {
		return frontend.NotAppliedError{Err: notOpenErr}
	}
	return err
}

// Operator returns the interface for cluster administration.
func (n *Node) Operator() api.Operator { return n.current.Load().jobs }

// Recoverer returns the interface for disaster recovery.
func (n *Node) Recoverer() api.Recoverer { return n.current.Load().keys.recoveryOperator() }

// Topology returns the newest topology that the node knows.
func (n *Node) Topology() *topology.Topology { return n.current.Load().members.KnownTopology() }

// Reachable reports whether this node considers node id reachable.
func (n *Node) Reachable(id kv.NodeID) bool { return n.current.Load().members.IsReachable(id) }

// IsReady reports whether the node has started, is not stopping, and knows that its data is current.
func (n *Node) IsReady() bool { return n.current.Load().keys.isReady() }

// IsSlow reports whether this node's requests avoid node id.
func (n *Node) IsSlow(id kv.NodeID) bool { return n.current.Load().health.Peers().IsSlow(id) }

// TTLBase returns the time from which a TTL counts, in Unix milliseconds.
func (n *Node) TTLBase() int64 { return n.current.Load().process.clock.TTLBase() }

// ServesAnonymousHosts reports whether a client on another host needs no credentials.
func (n *Node) ServesAnonymousHosts() bool {
	return n.current.Load().servers.Auth.ServesAnonymousHosts()
}

// ClientAddr is the address for memcached clients, or nil if it is disabled.
func (n *Node) ClientAddr() net.Addr { return listen.AddrOf(n.current.Load().servers.Memcached) }

// RedisAddr returns the address for Redis clients, or nil if that port is disabled.
func (n *Node) RedisAddr() net.Addr { return listen.AddrOf(n.current.Load().servers.Redis) }

// SentinelAddr returns the address for Sentinel clients, or nil if that port is disabled.
func (n *Node) SentinelAddr() net.Addr { return listen.AddrOf(n.current.Load().servers.sentinel) }

// HTTPAddr is the address of the admin API, or nil if it is disabled.
func (n *Node) HTTPAddr() net.Addr { return listen.AddrOf(n.current.Load().servers.HTTP) }

// PeerAddr is the address for other nodes.
func (n *Node) PeerAddr() string { return n.current.Load().servers.peerAddress() }
