package membership

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/join"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/positions"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
	"unkai/internal/telemetry/retries"
)

// Config configures a Membership.
type Config struct {
	// Self is the topology entry that this node requests.
	Self topology.Node
	// Version is the release that this node runs.
	Version string
	// Address returns the address at which other nodes reach this one.
	Address func() string
	// Hostname is an optional host name and port that locate this node after its address has
	// changed.
	Hostname string
	// Join lists the peer addresses of the seed nodes.
	Join []string
	// Expect is the number of seed nodes needed to bootstrap a cluster, or 0 to disable bootstrapping with them.
	// If it is set, a seed that has lost its disk may try to create a cluster.
	Expect int
	// Resolve returns all addresses of a host name and port. If it is nil, each name has one
	// address.
	Resolve func(ctx context.Context, name string) []string
	// DataDir names the directory in messages.
	DataDir string
	Dir     *datadir.Directory
	Network peer.Network
	// RPC carries heartbeats and joins.
	RPC *rpc.Endpoint
	// IsReady reports whether this node serves clients, and IsServing whether it serves other
	// nodes. During shutdown, IsServing stays true for longer.
	IsReady, IsServing func() bool
	// Peers identifies the slow nodes that count as down (nodestate.View.CanSkip). It may be nil.
	Peers nodestate.Source
	// OnPeerChange is called when a node's store becomes full or has space again, when a node starts or stops serving,
	// and when the quarantine starts or ends. It must take no lock, and may be nil.
	OnPeerChange func()
	// Report returns the status to send in heartbeats. Run and RefreshOwnStatus call it, possibly concurrently.
	Report func() Report
	// CountOldGateways returns the number of connected gateways that run an earlier release. It may be nil.
	CountOldGateways func() int
	// HasWrongVersion reports whether the handshake with a node fails because of its release. It may be nil.
	HasWrongVersion func(kv.NodeID) bool
	// StoreFaults returns the faults of this node's store. It is also called before Run, and may be nil.
	StoreFaults func() api.StoreFaults
	// RecordAlive advances the store's generation, so that an earlier copy of it can be detected.
	RecordAlive func() error
	// OnTopologyChange is called for every topology after the first.
	OnTopologyChange func(*topology.Topology)
	// OnPhase receives a description of what the node is waiting for during startup.
	OnPhase func(string)
	// OnFailure is called when the node must stop, for example because it was removed.
	OnFailure func(error)
	// OnStale is called when a node learns after its start that it is an old copy. It must then start again.
	OnStale func()
	// Clock is the cluster time, which heartbeats keep in agreement with the other nodes.
	Clock *clock.Clock
	// Retries receives the failures of scheduled flushes. It may be nil.
	Retries *retries.Tracker
	Rand    func() uint64 // nil means math/rand
	Log     *slog.Logger
}

// Report is the status that a node sends in its heartbeats.
type Report struct {
	StoreFull bool  // its store rejects writes that need more space
	Clients   int64 // number of connected clients
}

// env is what all parts of a Membership share.
type env struct {
	cfg       Config
	network   quarantine
	positions positions.Tracker

	lag          topologyLag
	failedWrites failedWrites
	beatNow      wait.Signal // starts a heartbeat round, so that peers learn of a new fault at once
}

// Membership is this node's view of the cluster. It is safe for concurrent use. Each part has its own
// state, and calls only the parts that are listed before it. The embedded parts describe the members.
// Each named part runs one protocol.
type Membership struct {
	*env
	*liveness
	topologySource // Not a pointer: in Go 1.26, interface calls through one leak frames of the race detector
	*locator

	gossiper      *gossiper
	admitter      *join.Admitter
	Heartbeater   *Heartbeater
	Flusher       *Flusher
	SplitDetector *SplitDetector
	StartupSteps  *StartupSteps

	managerHandler *peer.LimitedHandler
}

func connectParts(cfg Config) *Membership {
	m := &Membership{env: &env{cfg: cfg, beatNow: wait.NewSignal()}}
	m.liveness = &liveness{env: m.env}
	m.topologySource = topologySource{env: m.env, live: m.liveness}
	m.locator = &locator{env: m.env, source: &m.topologySource}
	m.gossiper = &gossiper{env: m.env, live: m.liveness, source: &m.topologySource, addrs: m.locator}
	m.admitter = join.NewAdmitter(m)
	m.Heartbeater = &Heartbeater{
		env:      m.env,
		live:     m.liveness,
		source:   &m.topologySource,
		addrs:    m.locator,
		gossiper: m.gossiper,
		admitter: m.admitter,
	}
	m.Flusher = &Flusher{m.Heartbeater}
	m.SplitDetector = &SplitDetector{Heartbeater: m.Heartbeater}
	m.SplitDetector.foreignAddrs.Store(new([]string))
	m.StartupSteps = &StartupSteps{Heartbeater: m.Heartbeater, flusher: m.Flusher}
	m.newerPeer = make(chan kv.NodeID, 1)
	m.network.Network = cfg.Network
	m.network.checkServing = m.CheckServing
	return m
}

// New loads the address book and registers the RPC handlers. Call it before the network starts.
func New(cfg Config) (*Membership, error) {
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	if cfg.OnPeerChange == nil {
		cfg.OnPeerChange = func() {}
	}
	m := connectParts(cfg)
	if err := m.checkNotDuplicate(); err != nil { // Before the network makes a connection
		return nil, err
	}
	m.peers.onChange = cfg.OnPeerChange
	m.managerHandler = peer.NewLimitedHandler(m.serveManagers)
	heartbeatMethod.Handle(cfg.RPC, m.Heartbeater.onHeartbeat)
	m.admitter.Handle(cfg.RPC)
	m.network.Handle(peer.MsgTopology, m.managerHandler)
	m.gossiper.init()
	m.network.Handle(peer.MsgGossip, m.gossiper)
	// Peers may send requests as soon as the network starts, so load the cluster ID and addresses
	// now.
	m.loadStoredTopology()
	m.paxosFile = paxosFile{file: cfg.Dir.PaxosFile(), positions: &m.positions, log: cfg.Log}
	err := m.loadHistory()
	if err != nil {
		return nil, err
	}
	isLoaded := false // ConnectPeers dials the stored addresses later
	m.book, err = cfg.Dir.OpenAddressBook(cfg.Hostname, func(id kv.NodeID, addr string) {
		if isLoaded && id != cfg.Self.ID {
			m.network.SetAddr(id, addr)
		}
	})
	isLoaded = true
	return m, err
}

// Network returns the peer network. During quarantine it carries only control messages.
func (m *Membership) Network() peer.Network { return &m.network }

// Run exchanges heartbeats and gossip, and fetches newer topologies, until ctx ends.
func (m *Membership) Run(ctx context.Context) {
	m.markStarted()
	var wg sync.WaitGroup
	wg.Go(func() { m.Heartbeater.sendHeartbeats(ctx) })
	wg.Go(func() { m.followTopology(ctx) })
	wg.Go(func() { m.gossiper.run(ctx) })
	wg.Go(func() { m.gossiper.applyChanges(ctx) })
	if len(m.cfg.Join) > 0 {
		wg.Go(func() { m.SplitDetector.checkJoinAddresses(ctx) })
	}
	wg.Wait()
}

// CloseHandlers rejects new requests from other nodes' managers and waits for the running ones.
func (m *Membership) CloseHandlers() { m.managerHandler.Close() }

// Config returns the configuration, including the defaults that New has applied.
func (m *Membership) Config() Config { return m.cfg }
