// Package node opens the components of a node in order, connects them, and stops them.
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
	cfg     Config // its Now is the cluster time, not the system clock
	id      unkai.NodeID
	dir     *datadir.Directory
	port    *peer.Transport // nil when the network is another's
	members *membership.Membership
	remotes *replica.Remotes
	jobs    *jobs.Operator
	status  *status.Reporter
	parts   atomic.Pointer[components] // nil until all are open
	inbound inbound
	servers servers
	life    life
}

// Start opens a node. When ctx ends before it serves, it gives up; afterwards
// only Stop ends it.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	n := newNode(cfg)
	if err := n.life.Start(ctx, n.open); err != nil {
		return nil, err
	}
	return n, nil
}

func newNode(cfg Config) *Node {
	n := &Node{cfg: cfg}
	n.life.clock = clock.New(cfg.Now, cfg.Log)
	n.cfg.Now = n.life.clock.Now
	n.life.Process = lifecycle.New(lifecycle.Config{Close: n.close, OnFailure: n.logFailure, Log: cfg.Log})
	n.life.setPhase("starting")
	n.servers.admission.n = n
	return n
}

// open opens the components in their order, and then serves.
func (n *Node) open(ctx context.Context) (err error) {
	if n.servers.certs, err = certs.Open(n.cfg.TLS, n.cfg.Log); err != nil {
		return err
	}
	if err := n.take(); err != nil {
		return err
	}
	if n.dir, err = datadir.Open(n.cfg.DataDir, n.cfg.Store, n.random); err != nil {
		return err
	}
	n.id = n.dir.NodeID()
	n.patient()
	if err := n.connect(); err != nil {
		return err
	}
	n.openGuard()
	n.openAdmin()
	if n.port != nil {
		n.port.Start()
	}
	if err := n.members.EnterCluster(ctx); err != nil {
		return err
	}
	if err := n.configure(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := n.openParts(ctx); err != nil {
		return err
	}
	n.life.setPhase("")
	if n.servers.listen != nil {
		if err := n.servers.admission.review(); err != nil {
			return err
		}
	}
	s := n.parts.Load().Engine.Stats()
	top := n.members.Topology()
	n.cfg.Log.Info("serving",
		"listen", addrOf(n.servers.listen), "peer", n.peerAddress(), "http", addrOf(n.servers.http), "data", n.cfg.DataDir,
		"store", n.cfg.Store, "sync", n.cfg.Sync, "node", n.id.String(), "epoch", top.Epoch, "buckets", top.Buckets,
		"items", s.Items, "tombstones", s.Tombstones, "bytes", s.Bytes, "recovered_in", time.Since(began).Round(time.Millisecond))
	n.members.WarnAddressReused()
	return nil
}

// serving are the components of a node that neither starts nor stops; else nil.
func (n *Node) serving() *components {
	if n.life.Phase() != "" {
		return nil
	}
	return n.parts.Load()
}

// ready reports whether this node serves.
func (n *Node) ready() bool { return n.life.Phase() == "" && !n.members.IsQuarantined() }

// random is what ids are made of.
func (n *Node) random() (uint64, error) {
	if n.cfg.Rand != nil {
		return n.cfg.Rand(), nil
	}
	var b [8]byte
	_, err := rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:]), err
}

// ID is who the node is.
func (n *Node) ID() unkai.NodeID { return n.id }

// Do asks the node as a client of its own would, without a connection in between. It
// answers at least one more operation of the batch each time.
func (n *Node) Do(b *unkai.Batch) {
	if n.members.IsQuarantined() {
		for len(b.Results) < len(b.Ops) {
			b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: membership.ErrQuarantined})
		}
		return
	}
	n.parts.Load().Router.Do(b)
}

// ListPage lists keys as listing.Lister does.
func (n *Node) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	if n.members.IsQuarantined() {
		return unkai.Page{}, membership.ErrQuarantined
	}
	return n.parts.Load().Lister.ListPage(ctx, q)
}

// EstimateCount counts them likewise.
func (n *Node) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	if n.members.IsQuarantined() {
		return unkai.Count{}, membership.ErrQuarantined
	}
	return n.parts.Load().Lister.EstimateCount(ctx, prefixes)
}

// Flush is flush_all, at an instant in milliseconds since 1970, 0 for now: then it returns
// when nothing stored before can be read anywhere any more.
func (n *Node) Flush(at int64) error {
	if n.members.IsQuarantined() {
		return memcache.NotAppliedError{Err: membership.ErrQuarantined}
	}
	return n.members.Flush(at)
}

// Operator is what operators may ask for.
func (n *Node) Operator() api.Operator { return n.jobs }

// Topology is the newest that the node knows.
func (n *Node) Topology() *topology.Topology { return n.members.Topology() }

// Reachable reports whether another node is there, as far as this one knows.
func (n *Node) Reachable(id unkai.NodeID) bool { return n.members.IsReachable(id) }

// ClientAddr is the address for memcached clients.
func (n *Node) ClientAddr() net.Addr { return n.servers.listen.Addr() }

// HTTPAddr is the address for administration; nil when there is none.
func (n *Node) HTTPAddr() net.Addr {
	if n.servers.http == nil {
		return nil
	}
	return n.servers.http.Addr()
}

// PeerAddr is the address for other nodes.
func (n *Node) PeerAddr() string { return n.peerAddress() }
