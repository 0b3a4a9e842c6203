package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/mounts"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/homing"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/cluster/startup"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/node/status"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/peer/slownodes"
	"unkai/internal/process/lifecycle"
	"unkai/internal/security/audit"
	"unkai/internal/server/listen"
	"unkai/internal/store/datadir"
	"unkai/internal/telemetry/retries"
)

// instance is one run of a node, from opening its components to closing them. It only connects its parts, which
// have their own state. The package comment lists the steps of open.
//
// The fields and methods of env and clusterServices are promoted. The other parts reach the latter as cluster.
type instance struct {
	*env
	clusterServices
	data      localData
	keys      keyService
	inbound   inbound
	servers   servers
	listeners listenerSwitch
	homing    *homing.Selector
}

// env is what all parts of an instance share.
type env struct {
	cfg      Config    // cfg.Now returns the cluster time, not the system time
	id       kv.NodeID // 0 until the data directory is open
	process  processState
	memory   *account.Account   // Limits the buffers for large requests and replies
	hintLoss *recovery.HintLoss // Records that hints were lost, until an operator accepts that
	retries  retries.Tracker    // Background work that keeps failing
}

// localData opens, checks and replaces the stores of the data directory.
type localData struct {
	*env
	cluster *clusterServices
	starter *startup.Starter // Checks the directory, and starts a new incarnation after a loss

	dir          *datadir.Directory
	mount        mounts.Mount          // Of dir
	journal      *recovery.Journal     // The persistent state of a recovery
	restoredFlag recovery.RestoredFlag // Detects a --restored that is left over from an earlier start
	store        nodeStore
	replaced     replacedStores
	carried      *carryover // What the node keeps from one instance to the next
}

// clusterServices are the parts of a node that work without an open store. openNetwork creates them.
type clusterServices struct {
	*env
	rpc       *rpc.Endpoint
	port      *peer.Transport // Nil if Config.Network is set
	members   *membership.Membership
	recovery  *recovery.Participant
	health    *slownodes.Monitor
	remotes   *replica.Remotes
	holds     *hold.Client
	holdTable *hold.Table
	jobs      *jobs.Operator
	status    *status.Reporter
	selfCheck *status.SelfCheck
}

func newInstance(cfg Config, carried *carryover) *instance {
	e := &env{cfg: cfg, memory: account.New(cfg.BufferBytes)}
	n := &instance{env: e, clusterServices: clusterServices{env: e}, servers: servers{env: e}}
	n.data = localData{env: e, cluster: &n.clusterServices, carried: carried}
	n.keys = keyService{env: e, cluster: &n.clusterServices}
	n.process.clock = clock.New(cfg.Now, cfg.Log)
	n.cfg.Now = n.process.clock.Now
	n.process.Process = lifecycle.New(lifecycle.Config{Close: n.close, OnFailure: n.logFailure, Log: cfg.Log})
	if carried.events == nil {
		carried.events = audit.New(cfg.Log, n.cfg.Now)
	}
	n.process.events = carried.events
	n.process.setPhase("starting")
	n.listeners.n = n
	return n
}

// open opens the components in dependency order and starts serving.
//
// The node enters the cluster before it opens the store, because it must rejoin if the store proves lost or
// outdated. Peer and HTTP requests can therefore arrive while keys.components is nil. A recovery or --restored
// replaces the startup from EnterCluster on, and ends with an error that usually requests a restart.
func (n *instance) open(ctx context.Context) (err error) {
	if err := n.servers.bindListeners(); err != nil {
		return err
	}
	n.servers.warnLoopbackNames()
	newNodeID := func() (uint64, error) { return n.randomID(), nil }
	if n.data.dir, err = datadir.Open(n.cfg.DataDir, n.cfg.Store, newNodeID); err != nil {
		return err
	}
	n.id = n.data.dir.NodeID()
	n.data.mount = mounts.Find(n.cfg.DataDir)
	if err := n.openJournal(); err != nil {
		return err
	}
	n.clampAutoReplace()
	if err := n.openNetwork(); err != nil {
		return err
	}
	// With --restored, check the store for damage before other nodes can query it.
	if err := n.data.inspectSnapshot(); err != nil {
		return err
	}
	n.openAuthenticator()
	n.openAdmin()
	if n.port != nil {
		n.port.Start()
	}
	// A node that would serve alone first waits briefly, in case a running cluster expects a member at its address.
	if err := n.awaitCallers(ctx); err != nil {
		return err
	}
	if n.recovery.Pending() != nil || n.recovery.IsRestoring() {
		return n.runRecovery(ctx)
	}
	if err := n.data.starter.EnterCluster(ctx); err != nil {
		return err
	}
	if n.port != nil {
		// The transport would otherwise close the connections from before the join during the first requests.
		n.port.ReopenEarlyConns()
	}
	if err := n.raiseOldLevel(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := n.data.openStore(ctx); err != nil {
		return err
	}
	if err := n.applyConfiguredQuorum(ctx); err != nil {
		return err
	}
	// With --initial-users, closeCluster makes an open cluster require authentication. A larger cluster may lack a
	// majority, which must not delay the start, so enforceInitialUsers does it there in the background.
	if len(n.members.Topology().Nodes) == 1 {
		n.closeCluster(ctx)
	}
	n.warnIgnoredSettings()
	if err := n.openComponents(ctx); err != nil {
		return err
	}
	n.process.setPhase("") // The startup is complete
	if n.servers.Memcached != nil {
		if err := n.listeners.updateListener(); err != nil {
			return err
		}
	}
	n.logServing(start)
	n.members.WarnAddressReused()
	return nil
}

// logServing logs the end of the startup. The node began to open its store at start.
func (n *instance) logServing(start time.Time) {
	s := n.keys.components.Load().Engine.Stats()
	top := n.members.Topology()
	n.cfg.Log.Info("serving",
		"listen", listen.FormatAddr(n.servers.Memcached),
		"peer", n.servers.peerAddress(),
		"http", listen.FormatAddr(n.servers.HTTP),
		"metrics", listen.FormatAddr(n.servers.Metrics),
		"redis", listen.FormatAddr(n.servers.Redis),
		"sentinel", listen.FormatAddr(n.servers.sentinel),
		"data", n.cfg.DataDir,
		"store", n.cfg.Store,
		"sync", n.cfg.Sync,
		"node", n.id.String(),
		"epoch", top.Epoch,
		"buckets", top.Buckets,
		"items", s.Items,
		"tombstones", s.Tombstones,
		"bytes", s.Bytes,
		"recovered_in", time.Since(start).Round(time.Millisecond))
}

func (e *env) randomID() uint64 {
	if e.cfg.Rand != nil {
		return e.cfg.Rand()
	}
	var b [8]byte
	_, _ = rand.Read(b[:]) // It never fails.
	return binary.LittleEndian.Uint64(b[:])
}

// raiseOldLevel handles a cluster from an earlier release, whose feature level is below topology.MinFeatureLevel. It
// waits until the managers have raised the level, because this release cannot serve at the old one.
func (n *instance) raiseOldLevel(ctx context.Context) error {
	if !n.members.HasOldLevel() {
		return nil
	}
	defer n.interruptOnFailure()()
	return n.data.starter.RaiseOldLevel(ctx, n.data.checkStoredEpoch, n.process.onWaiting)
}
