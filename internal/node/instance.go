package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/datapath/replica"
	"unkai/internal/monitor/audit"
	"unkai/internal/node/status"
	"unkai/internal/peer"
	"unkai/internal/peer/health"
	"unkai/internal/process/lifecycle"
	"unkai/internal/security/certs"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/store/datadir"
)

// instance is one run of a node, from opening its components to closing them.
type instance struct {
	cfg Config // cfg.Now returns the cluster time, not the system time
	id  unkai.NodeID
	localData
	clusterServices
	components atomic.Pointer[components] // Nil until all components are open
	inbound    inbound
	servers    servers
	process    processState
}

// localData is what outlives an instance.
type localData struct {
	dir          *datadir.Directory
	journal      *recovery.Journal
	restoredFlag recovery.RestoredFlag
	store        nodeStore
	kept         keptStores
	carried      *carryover
}

// clusterServices are the parts of a node that work without an open store. openNetwork creates them.
type clusterServices struct {
	port     *peer.Transport // Nil if Config.Network is set
	members  *membership.Membership
	recovery *recovery.Participant
	health   *health.Monitor
	remotes  *replica.Remotes
	jobs     *jobs.Operator
	status   *status.Reporter
}

func newInstance(cfg Config, carried *carryover) *instance {
	n := &instance{cfg: cfg, localData: localData{carried: carried}}
	n.process.clock = clock.New(cfg.Now, cfg.Log)
	n.cfg.Now = n.process.clock.Now
	n.process.Process = lifecycle.New(lifecycle.Config{Close: n.close, OnFailure: n.logFailure, Log: cfg.Log})
	if carried.events == nil {
		carried.events = audit.New(cfg.Log, n.cfg.Now)
	}
	n.process.events = carried.events
	n.process.setPhase("starting")
	n.servers.listeners.n = n
	return n
}

// open opens the components in dependency order and starts serving.
func (n *instance) open(ctx context.Context) (err error) {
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
	if err := n.openJournal(); err != nil {
		return err
	}
	n.clampAutoReplace()
	if err := n.openNetwork(); err != nil {
		return err
	}
	if err := n.inspectSnapshot(); err != nil {
		return err
	}
	n.openAuthenticator()
	n.openAdmin()
	if n.port != nil {
		n.port.Start()
	}
	if n.recovery.Pending() != nil || n.recovery.IsRestoring() {
		return n.runRecovery(ctx)
	}
	if err := n.members.EnterCluster(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := n.openStore(ctx); err != nil {
		return err
	}
	if err := n.applyConfiguredQuorum(ctx); err != nil {
		return err
	}
	if err := n.openComponents(ctx); err != nil {
		return err
	}
	n.process.setPhase("")
	if n.servers.listen != nil {
		if err := n.servers.listeners.updateListener(); err != nil {
			return err
		}
	}
	s := n.components.Load().Engine.Stats()
	top := n.members.Topology()
	n.cfg.Log.Info("serving",
		"listen", listen.FormatAddr(n.servers.listen), "peer", n.peerAddress(), "http", listen.FormatAddr(n.servers.http), "metrics", listen.FormatAddr(n.servers.metrics), "redis", listen.FormatAddr(n.servers.redis), "data", n.cfg.DataDir,
		"store", n.cfg.Store, "sync", n.cfg.Sync, "node", n.id.String(), "epoch", top.Epoch, "buckets", top.Buckets,
		"items", s.Items, "tombstones", s.Tombstones, "bytes", s.Bytes, "recovered_in", time.Since(start).Round(time.Millisecond))
	n.members.WarnAddressReused()
	return nil
}

// servingComponents returns nil while the node is starting or stopping.
func (n *instance) servingComponents() *components {
	if n.process.Phase() != "" {
		return nil
	}
	return n.components.Load()
}

// isReady reports whether the node is running and not quarantined.
func (n *instance) isReady() bool { return n.process.Phase() == "" && n.members.MayServe() }

func (n *instance) randomID() (uint64, error) {
	if n.cfg.Rand != nil {
		return n.cfg.Rand(), nil
	}
	var b [8]byte
	_, err := rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:]), err
}

// Do executes operations for an in-process client. Each call appends at least one result to b.
func (n *instance) Do(b *unkai.Batch) {
	if !n.members.MayServe() {
		b.Reject(membership.ErrQuarantined)
		return
	}
	n.components.Load().Router.Do(b)
}

// ListPage lists keys as listing.Lister does.
func (n *instance) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	if !n.members.MayServe() {
		return unkai.Page{}, membership.ErrQuarantined
	}
	return n.components.Load().Lister.ListPage(ctx, q)
}

// EstimateCount estimates the number of keys as listing.Lister does.
func (n *instance) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	if !n.members.MayServe() {
		return unkai.Count{}, membership.ErrQuarantined
	}
	return n.components.Load().Lister.EstimateCount(ctx, prefixes)
}

// Flush implements flush_all at a time in Unix milliseconds. If at is 0, the flush is immediate,
// and Flush returns once no node can read an earlier write.
func (n *instance) Flush(at int64) error {
	if !n.members.MayServe() {
		return frontend.NotAppliedError{Err: membership.ErrQuarantined}
	}
	return n.commitFlush(n.id, func(f flusher) error { return f.Flush(at) })
}
