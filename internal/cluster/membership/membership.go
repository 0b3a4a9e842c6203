// Package membership knows who belongs to the cluster, where the members are and whether
// they answer, and whether this node may take part.
package membership

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// Config is what a Membership needs.
type Config struct {
	// Self is this node as it wants to be in the topology.
	Self topology.Node
	// Version is the release that this node runs.
	Version string
	// Address is where other nodes find this one.
	Address func() string
	// Hostname is a host with a port by which others look this node up when its address has
	// changed; "": it has none.
	Hostname string
	// Join names nodes of the cluster to join, by their addresses for other nodes.
	Join []string
	// Expect is how many of these begin a cluster where there is none; 0: they only join.
	Expect int
	// Resolve gives all addresses of a name with a port; nil: names have one each.
	Resolve func(ctx context.Context, name string) []string
	// Restored has the node go on with an older copy of its data directory.
	Restored bool
	// InitialTopology makes the topology of a cluster that begins with this node.
	InitialTopology func() (topology.Topology, error)
	// DataDir names the directory in messages.
	DataDir string
	Dir     *datadir.Directory
	Network peer.Network
	// RPC carries heartbeats, joins and bootstrap votes.
	RPC *rpc.Endpoint
	// IsReady reports whether this node serves clients, and Serving whether it answers other
	// nodes: when it stops, it does so for longer.
	IsReady, IsServing func() bool
	// Report is what else it tells the others with its heartbeats; it is asked for only while
	// Run runs.
	Report func() Report
	// RecordAlive notes in the store that this node is still there.
	RecordAlive func() error
	// OnTopologyChange hears of every topology after the first.
	OnTopologyChange func(*topology.Topology)
	// OnPhase hears what the node waits for before it is a member.
	OnPhase func(string)
	// OnFailure hears why the node cannot go on: it was removed, or its directory is an older
	// copy.
	OnFailure func(error)
	// Clock is the cluster time, which heartbeats keep in agreement with the other nodes.
	Clock *clock.Clock
	Rand  func() uint64 // nil: that of math/rand
	Log   *slog.Logger
}

// Report is what a node says of itself.
type Report struct {
	StoreFull bool  // its store refuses growth
	Clients   int64 // connected to it
	// OldGateways are connected to it, too, and of an earlier release.
	OldGateways int
}

// Membership is safe for concurrent use.
type Membership struct {
	cfg           Config
	network       quarantine
	book          *datadir.AddressBook
	manager       atomic.Pointer[manager.Manager]
	peers         peerTable
	forecasts     forecasts
	gossiper      gossiper
	decrees       *peer.LimitedHandler
	voter         voter
	joining       joining
	rebirths      rebirths
	caller        atomic.Uint64     // a member that has called this node, which is none yet
	newer         chan unkai.NodeID // a node that knows a newer topology
	stale         bool              // the data directory is an older copy
	drained       drain
	ends          atomic.Bool              // this run serves no more
	foreign       atomic.Pointer[[]string] // see ForeignAddresses
	storedCluster atomic.Uint64            // see loadClusterID
	clockSteps    atomic.Uint64            // Clock.Steps when a delayed flush was last scheduled
}

// New reads where the other nodes are, and answers them from when the network starts.
func New(cfg Config) (*Membership, error) {
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	m := &Membership{cfg: cfg, newer: make(chan unkai.NodeID, 1)}
	m.network.Network = cfg.Network
	m.rebirths.turn = make(chan struct{}, 1)
	m.decrees = peer.NewLimitedHandler(m.serveManagers)
	heartbeatMethod.Handle(cfg.RPC, m.onHeartbeat)
	joinMethod.HandleBlocking(cfg.RPC, maxJoins, m.onJoin)
	bootstrapMethod.Handle(cfg.RPC, m.vote)
	m.voter.file = cfg.Dir.BootstrapFile()
	m.network.Handle(peer.MsgTopology, m.decrees)
	m.gossiper.open(m)
	m.network.Handle(peer.MsgGossip, &m.gossiper)
	// Who is let in may ask at once: the addresses have to be there.
	m.loadClusterID()
	var err error
	m.book, err = cfg.Dir.OpenAddressBook(cfg.Hostname, func(id unkai.NodeID, addr string) {
		if id != cfg.Self.ID {
			m.network.SetAddr(id, addr)
		}
	})
	return m, err
}

// Network is that of the other nodes, which is still while this node is in quarantine.
func (m *Membership) Network() peer.Network { return &m.network }

// ClusterID is the id of the cluster; 0: this node is in none yet.
func (m *Membership) ClusterID() uint64 {
	if top := m.Topology(); top != nil {
		return top.ClusterID
	}
	return m.storedCluster.Load()
}

// Run keeps up with the other nodes until ctx ends.
func (m *Membership) Run(ctx context.Context) {
	var all sync.WaitGroup
	all.Go(func() { m.sendHeartbeats(ctx) })
	all.Go(func() { m.followTopology(ctx) })
	all.Go(func() { m.gossiper.run(ctx) })
	all.Go(func() { m.gossiper.follow(ctx) })
	if len(m.cfg.Join) > 0 {
		all.Go(func() { m.probeJoinAddresses(ctx) })
	}
	all.Wait()
}

// CloseHandlers rejects new requests from other nodes' managers and waits for the running ones.
func (m *Membership) CloseHandlers() { m.decrees.Close() }

// Close ends the manager.
func (m *Membership) Close() error {
	if own := m.manager.Load(); own != nil {
		return own.Close()
	}
	return nil
}

// PeerAddr is where a node was seen last; "": unknown.
func (m *Membership) PeerAddr(id unkai.NodeID) string { return m.book.PeerAddr(id) }

// IsReachable reports whether a node answers; this one does.
func (m *Membership) IsReachable(id unkai.NodeID) bool {
	return id == m.cfg.Self.ID || id != 0 && m.run(id) != 0
}

// run is which run of another node is there; 0: none, as far as is known. Requests go by the
// connections alone.
func (m *Membership) run(id unkai.NodeID) uint64 {
	run := m.network.BootID(id)
	if m.gossiper.isDead(id, run) {
		return 0
	}
	return run
}

// Forecasts are what the leader will do automatically, as far as it has told.
func (m *Membership) Forecasts() []api.Forecast {
	top := m.Topology()
	if top == nil {
		return nil
	}
	return m.forecasts.of(m.leader(top))
}

// SetForecasts notes what this node will do automatically as the leader.
func (m *Membership) SetForecasts(list []api.Forecast) { m.forecasts.note(m.cfg.Self.ID, list) }
