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
	"unkai/internal/core/topology"
	"unkai/internal/node/directory"
	"unkai/internal/node/manager"
	"unkai/internal/peer"
)

// Config is what a Membership needs.
type Config struct {
	// Self is this node as it wants to be in the topology.
	Self topology.Node
	// Version is the release that this node runs.
	Version string
	// Address is where other nodes find this one.
	Address func() string
	// Name is a host with a port by which others look this node up when its address has
	// changed; "": it has none.
	Name string
	// Join names nodes of the cluster to join, by their addresses for other nodes.
	Join []string
	// Expect is how many of these begin a cluster where there is none; 0: they only join.
	Expect int
	// Lookup gives all addresses of a name with a port; nil: names have one each.
	Lookup func(ctx context.Context, name string) []string
	// Restored has the node go on with an older copy of its data directory.
	Restored bool
	// First makes the topology of a cluster that begins with this node.
	First func() (topology.Topology, error)
	// Data names the directory in messages.
	Data    string
	Dir     *directory.Directory
	Network peer.Network
	// Ready reports whether this node serves clients, and Serving whether it answers other
	// nodes: when it stops, it does so for longer.
	Ready, Serving func() bool
	// Report is what else it tells the others with its heartbeats; it is asked for only while
	// Run runs.
	Report func() Report
	// Touch notes in the store that this node is still there.
	Touch func() error
	// Changed hears of every topology after the first.
	Changed func(*topology.Topology)
	// Phase hears what the node waits for before it is a member.
	Phase func(string)
	// Failed hears why the node cannot go on: it was removed, or its directory is an older
	// copy.
	Failed func(error)
	// Clock is the cluster time, which heartbeats keep in agreement with the other nodes.
	Clock *clock.Clock
	Rand  func() uint64 // nil: that of math/rand
	Log   *slog.Logger
}

// Report is what a node says of itself.
type Report struct {
	Full    bool  // its store refuses growth
	Clients int64 // connected to it
	// OldGateways are connected to it, too, and of an earlier release.
	OldGateways int
}

// Membership is safe for concurrent use.
type Membership struct {
	cfg           Config
	network       quarantine
	book          *directory.Book
	manager       atomic.Pointer[manager.Manager]
	peers         peerTable
	forecasts     forecasts
	gossiper      gossiper
	questions     questions
	decrees       *peer.Limited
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
	m.questions.limited, m.questions.joins = peer.NewLimited(m.questions.answer), make(chan struct{}, maxJoins)
	m.decrees = peer.NewLimited(m.serveManagers)
	m.Answer(heartbeatName, m.onHeartbeat)
	m.Answer(joinName, m.onJoin)
	m.Answer(beginName, m.onBegin)
	m.voter.file = cfg.Dir.Beginning()
	m.network.Handle(peer.Control, &m.questions)
	m.network.Handle(peer.Topology, m.decrees)
	m.gossiper.open(m)
	m.network.Handle(peer.Gossip, &m.gossiper)
	// Who is let in may ask at once: the addresses have to be there.
	m.loadClusterID()
	var err error
	m.book, err = cfg.Dir.Book(cfg.Name, func(id unkai.NodeID, addr string) {
		if id != cfg.Self.ID {
			m.network.Know(id, addr)
		}
	})
	return m, err
}

// Network is that of the other nodes, which is still while this node is in quarantine.
func (m *Membership) Network() peer.Network { return &m.network }

// Cluster is the id of the cluster; 0: this node is in none yet.
func (m *Membership) Cluster() uint64 {
	if top := m.Topology(); top != nil {
		return top.Cluster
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

// CloseQuestions waits for the answers that are being made, and lets none begin.
func (m *Membership) CloseQuestions() {
	m.questions.close()
	m.decrees.Close()
}

// Close ends the manager.
func (m *Membership) Close() error {
	if own := m.manager.Load(); own != nil {
		return own.Close()
	}
	return nil
}

// Peer is where a node was seen last; "": unknown.
func (m *Membership) Peer(id unkai.NodeID) string { return m.book.Peer(id) }

// Reachable reports whether a node answers; this one does.
func (m *Membership) Reachable(id unkai.NodeID) bool {
	return id == m.cfg.Self.ID || id != 0 && m.run(id) != 0
}

// run is which run of another node is there; 0: none, as far as is known. Requests go by the
// connections alone.
func (m *Membership) run(id unkai.NodeID) uint64 {
	run := m.network.Run(id)
	if m.gossiper.isDead(id, run) {
		return 0
	}
	return run
}

// Forecasts are what the leader will do automatically, as far as it has told.
func (m *Membership) Forecasts() []api.Prospect {
	top := m.Topology()
	if top == nil {
		return nil
	}
	return m.forecasts.of(m.leader(top))
}

// Forecast notes what this node will do automatically as the leader.
func (m *Membership) Forecast(list []api.Prospect) { m.forecasts.note(m.cfg.Self.ID, list) }
