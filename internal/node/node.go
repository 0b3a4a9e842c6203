package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"net"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/audit"
	"unkai/internal/certs"
	"unkai/internal/clock"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/datapath/replica"
	"unkai/internal/lifecycle"
	"unkai/internal/memcache"
	"unkai/internal/node/status"
	"unkai/internal/peer"
)

// Node is one running node.
type Node struct {
	cfg        Config // cfg.Now returns the cluster time, not the system time
	id         unkai.NodeID
	dir        *datadir.Directory
	port       *peer.Transport // Nil if Config.Network is set
	members    *membership.Membership
	remotes    *replica.Remotes
	jobs       *jobs.Operator
	status     *status.Reporter
	components atomic.Pointer[components] // Nil until all components are open
	inbound    inbound
	servers    servers
	process    processState
}

// Start opens a node and returns once it serves. Canceling ctx aborts the startup, but has no
// effect after Start returns.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	n := newNode(cfg)
	if err := n.process.Start(ctx, n.open); err != nil {
		return nil, err
	}
	return n, nil
}

func newNode(cfg Config) *Node {
	n := &Node{cfg: cfg}
	n.process.clock = clock.New(cfg.Now, cfg.Log)
	n.cfg.Now = n.process.clock.Now
	n.process.Process = lifecycle.New(lifecycle.Config{Close: n.close, OnFailure: n.logFailure, Log: cfg.Log})
	n.process.events = audit.New(cfg.Log, n.cfg.Now)
	n.process.setPhase("starting")
	n.servers.admission.n = n
	return n
}

// open opens the components in dependency order and starts serving.
func (n *Node) open(ctx context.Context) (err error) {
	if n.servers.certs, err = certs.Open(n.cfg.TLS, n.cfg.Log); err != nil {
		return err
	}
	if err := n.bindListeners(); err != nil {
		return err
	}
	if n.dir, err = datadir.Open(n.cfg.DataDir, n.cfg.Store, n.randomID); err != nil {
		return err
	}
	n.id = n.dir.NodeID()
	n.clampAutoReplace()
	if err := n.openNetwork(); err != nil {
		return err
	}
	n.openAuthenticator()
	n.openAdmin()
	if n.port != nil {
		n.port.Start()
	}
	if err := n.members.EnterCluster(ctx); err != nil {
		return err
	}
	if err := n.applyConfiguredQuorum(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := n.openComponents(ctx); err != nil {
		return err
	}
	n.process.setPhase("")
	if n.servers.listen != nil {
		if err := n.servers.admission.updateListener(); err != nil {
			return err
		}
	}
	s := n.components.Load().Engine.Stats()
	top := n.members.Topology()
	n.cfg.Log.Info("serving",
		"listen", addrOf(n.servers.listen), "peer", n.peerAddress(), "http", addrOf(n.servers.http), "metrics", addrOf(n.servers.metrics), "data", n.cfg.DataDir,
		"store", n.cfg.Store, "sync", n.cfg.Sync, "node", n.id.String(), "epoch", top.Epoch, "buckets", top.Buckets,
		"items", s.Items, "tombstones", s.Tombstones, "bytes", s.Bytes, "recovered_in", time.Since(start).Round(time.Millisecond))
	n.members.WarnAddressReused()
	return nil
}

// servingComponents returns nil while the node is starting or stopping.
func (n *Node) servingComponents() *components {
	if n.process.Phase() != "" {
		return nil
	}
	return n.components.Load()
}

// isReady reports whether the node is running and not quarantined.
func (n *Node) isReady() bool { return n.process.Phase() == "" && !n.members.IsQuarantined() }

func (n *Node) randomID() (uint64, error) {
	if n.cfg.Rand != nil {
		return n.cfg.Rand(), nil
	}
	var b [8]byte
	_, err := rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:]), err
}

// ID returns the node's ID.
func (n *Node) ID() unkai.NodeID { return n.id }

// Do executes operations for an in-process client. Each call appends at least one result to b.
func (n *Node) Do(b *unkai.Batch) {
	if n.members.IsQuarantined() {
		b.Reject(membership.ErrQuarantined)
		return
	}
	n.components.Load().Router.Do(b)
}

// ListPage lists keys as listing.Lister does.
func (n *Node) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	if n.members.IsQuarantined() {
		return unkai.Page{}, membership.ErrQuarantined
	}
	return n.components.Load().Lister.ListPage(ctx, q)
}

// EstimateCount estimates the number of keys as listing.Lister does.
func (n *Node) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	if n.members.IsQuarantined() {
		return unkai.Count{}, membership.ErrQuarantined
	}
	return n.components.Load().Lister.EstimateCount(ctx, prefixes)
}

// Flush implements flush_all at a time in Unix milliseconds. If at is 0, the flush is immediate,
// and Flush returns once no node can read an earlier write.
func (n *Node) Flush(at int64) error {
	if n.members.IsQuarantined() {
		return memcache.NotAppliedError{Err: membership.ErrQuarantined}
	}
	return n.members.Flush(at)
}

// Operator returns the interface for cluster administration.
func (n *Node) Operator() api.Operator { return n.jobs }

// Topology returns the newest topology that the node knows.
func (n *Node) Topology() *topology.Topology { return n.members.Topology() }

// Reachable reports whether this node considers node id reachable.
func (n *Node) Reachable(id unkai.NodeID) bool { return n.members.IsReachable(id) }

// Now returns the cluster time in Unix milliseconds.
func (n *Node) Now() int64 { return n.cfg.Now() }

// ClientAddr is the address for memcached clients, or nil if it is disabled.
func (n *Node) ClientAddr() net.Addr {
	if n.servers.listen == nil {
		return nil
	}
	return n.servers.listen.Addr()
}

// HTTPAddr is the address of the admin API, or nil if it is disabled.
func (n *Node) HTTPAddr() net.Addr {
	if n.servers.http == nil {
		return nil
	}
	return n.servers.http.Addr()
}

// PeerAddr is the address for other nodes.
func (n *Node) PeerAddr() string { return n.peerAddress() }
