package membership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

const (
	// checkTimeout limits how long a starting node waits for peers to check its directory. The node
	// must continue without a response, because all nodes may be starting.
	checkTimeout    = time.Second
	checkRetryDelay = 50 * time.Millisecond
)

// Starter checks the data directory, and makes this node a member with a valid incarnation.
//
// Every node has a manager.Manager, which stores its topology. source.opened holds it once it is open, and
// source.manager once it may vote. source.Topology is nil until then, but source.KnownTopology also uses the
// opened manager or the stored file.
type Starter struct {
	*env
	source     *topologySource
	addrs      *locator
	gossiper   *gossiper
	admitter   *admitter
	heartbeats *Heartbeater
	bootstrap  *bootstrapper
	flusher    *Flusher

	newest newestPeer
	stale  bool // the data directory is an older copy
}

// EnterCluster makes this node a member of its previous cluster, a cluster that it joins, or a new
// one. It returns once the topology includes this node, or the directory is known to be stale.
func (st *Starter) EnterCluster(ctx context.Context) error {
	if err := st.source.checkNotExpected(); err != nil {
		return err
	}
	if err := st.awaitEndOfPause(ctx); err != nil {
		return err
	}
	if err := st.checkDirectory(ctx); err != nil {
		return err
	}
	return st.openManager(ctx)
}

// Refresh replaces Run on a node that waits with a damaged store. It exchanges heartbeats with all
// peers and fetches the newest topology. It fails if the node must stop.
func (st *Starter) Refresh(ctx context.Context) error {
	if st.checkWithPeers(ctx) && st.IsQuarantined() {
		st.heartbeats.leaveQuarantine(st.cfg.Self.ID) // the ID is only logged
	}
	st.fetchNewestTopology(ctx)
	if _, ok := st.source.KnownTopology().Node(st.cfg.Self.ID); !ok {
		return fmt.Errorf("node %v: %w", st.cfg.Self.ID, topology.ErrRemoved)
	}
	return ctx.Err()
}

// newestPeer is the peer that has reported the highest epoch during a check.
type newestPeer struct {
	mu    sync.Mutex
	id    kv.NodeID
	epoch kv.Epoch
}

func (p *newestPeer) record(id kv.NodeID, epoch kv.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if epoch >= p.epoch {
		p.id, p.epoch = id, epoch
	}
}

// fetchNewestTopology catches up with the last check, so that a removed node never starts to serve.
func (st *Starter) fetchNewestTopology(ctx context.Context) {
	if st.newest.epoch > st.source.KnownTopology().Epoch {
		// If the fetch fails, the node serves no clients until it has this epoch.
		st.network.requireEpoch(st.newest.epoch)
		st.source.fetchTopology(ctx, st.newest.id)
	}
	st.newest.epoch = 0
}

// IsStale reports whether the data directory is an older copy. If so, the caller must call Rejoin,
// drop the store's contents and then call AnnounceAddress.
func (st *Starter) IsStale() bool { return st.stale }

// checkDirectory lets the peers show their evidence about this node. It starts the quarantine if no peer
// responds. A node without a topology skips the check.
func (st *Starter) checkDirectory(ctx context.Context) error {
	if _, err := os.Stat(string(st.cfg.Dir.TopologyFile())); err != nil {
		return errors.Join(st.addrs.recordSeeds(), st.addrs.AnnounceAddress())
	}
	st.cfg.OnPhase("checking with other nodes whether the data directory is current")
	others := len(st.addrs.knownPeers()) + len(st.cfg.Join)
	isConfirmed := others == 0 || st.checkWithPeers(ctx)
	st.stale = st.positions.Watch(st.onOldCopy)
	switch {
	case st.stale:
		// An old copy needs the network to rejoin, so PauseIfAlone no longer applies.
		st.network.state.CompareAndSwap(quarantineOn, quarantineOff)
		return st.positions.Save() // the node announces its address after it has dropped its data
	case isConfirmed:
		return errors.Join(st.addrs.recordSeeds(), st.addrs.AnnounceAddress())
	}
	if seeds := st.addrs.ListNewSeeds(); len(seeds) > 0 {
		st.cfg.Log.Warn("waiting for the new --join addresses to confirm that this node is the only member",
			"addresses", formatList(seeds), "hint", "start the nodes at those addresses, or remove them from --join")
	} else {
		st.cfg.Log.Warn("waiting for another node to confirm that the data directory is current", "known", others,
			"hint", "start another node; if all addresses have changed, pass a new one with --join; "+
				"if the other nodes will never return, run 'unkai recover --lost NODE,…'")
	}
	st.network.state.CompareAndSwap(quarantineOff, quarantineOn)
	st.cfg.OnPeerChange()
	return nil // A new announcement would make an old copy look recent in a recovery
}

// peerLocator returns the ID of a peer to contact.
type peerLocator func(context.Context) (kv.NodeID, error)

// checkWithPeers lets the peers show their evidence about this node. It tries the known addresses, and then
// the host names and --join. It reports whether any peer responded.
func (st *Starter) checkWithPeers(ctx context.Context) bool {
	var known, named []peerLocator
	for _, id := range st.addrs.knownPeers() {
		known = append(known, func(context.Context) (kv.NodeID, error) { return id, nil })
	}
	for _, addr := range append(st.addrs.unreachableHostnames(), st.cfg.Join...) {
		named = append(named, func(ctx context.Context) (kv.NodeID, error) { return st.network.Discover(ctx, addr) })
	}
	return st.pollPeers(ctx, known) || st.pollPeers(ctx, named) // all addresses may have changed
}

// pollPeers retries each peer until it responds or checkTimeout passes, and reports whether any
// responded.
func (st *Starter) pollPeers(ctx context.Context, nodes []peerLocator) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var responded atomic.Bool
	wait.ForEachIndex(len(nodes), peer.MaxConcurrent, func(i int) {
		for !st.checkWithPeer(ctx, nodes[i], i < maxSmallCluster) {
			if wait.Sleep(ctx, checkRetryDelay) != nil {
				return
			}
		}
		responded.Store(true)
	})
	return responded.Load()
}

// checkWithPeer exchanges heartbeats with one peer and reports whether it responded. If full is
// set, it also fetches the peer's whole address book. Doing that with a few peers is enough.
func (st *Starter) checkWithPeer(ctx context.Context, locate peerLocator, full bool) bool {
	id, err := locate(ctx)
	if err != nil || id == st.cfg.Self.ID {
		return false
	}
	req := st.heartbeats.briefHeartbeat()
	if full {
		req = st.heartbeats.fullHeartbeat()
	}
	h, err := st.heartbeats.exchangeHeartbeats(ctx, id, req)
	if err != nil || !canConfirmDirectory(st.source.KnownTopology(), id, h) {
		return false // the peer did not respond, or has no topology and is not a known member
	}
	st.newest.record(id, h.Epoch)
	if !full {
		maps.DeleteFunc(h.AddressBook, func(name string, _ datadir.Address) bool {
			return name != st.cfg.Self.ID.String()
		})
	}
	if err := st.heartbeats.applyHeartbeat(id, h); err != nil {
		st.cfg.Log.Warn("failed to persist addresses received from another node",
			"node", id.String(), "err", err, "hint", diskHint)
	}
	return true
}

const phaseRejoining = "waiting for the managers to start a new incarnation of this node"

// rejoinStale starts a new incarnation of a node whose directory is stale. Other nodes must commit
// the change. The local manager has lost promises, so it serves no requests until it has the
// result.
func (st *Starter) rejoinStale(ctx context.Context, mgr *manager.Manager) error {
	st.cfg.OnPhase(phaseRejoining)
	for {
		var errs []error
		var fetchedFrom []kv.NodeID
		for _, id := range st.addrs.knownPeers() {
			fetched, err := st.rejoinAt(ctx, mgr, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) {
				return err
			}
			if fetched {
				fetchedFrom = append(fetchedFrom, id)
			}
			errs = append(errs, err)
		}
		top := mgr.Topology()
		anyUnfetched := slices.ContainsFunc(top.Nodes, func(n topology.Node) bool {
			return n.ID != st.cfg.Self.ID && !slices.Contains(fetchedFrom, n.ID)
		})
		lacksMembers := len(top.Nodes) == 1 && st.positions.IsOldCopy() // The evidence has come from another node
		if slices.Equal(top.Managers, []kv.NodeID{st.cfg.Self.ID}) && !anyUnfetched && !lacksMembers {
			// This node is the only manager, and has fetched its past decisions from every other
			// node.
			st.source.manager.Store(mgr)
			return st.rejoinCurrent(ctx)
		}
		st.cfg.Log.Warn("cannot start a new incarnation of this node yet; retrying", "err", errors.Join(errs...),
			"hint", "start the other nodes; if they will never return, run 'unkai recover --lost NODE,…'")
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return ctx.Err()
		}
	}
}

// rejoinAt requests a new incarnation from one node. It also reports whether it fetched that node's
// topology. The request names the lost incarnation, so that a delayed request cannot end the next one.
func (st *Starter) rejoinAt(ctx context.Context, mgr *manager.Manager, id kv.NodeID) (fetched bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	if err := mgr.FetchTopology(ctx, id); err != nil {
		return false, err
	}
	known, _ := mgr.Topology().Node(st.cfg.Self.ID)
	top, err := st.sendJoinRequest(ctx, id, joinMessage{Rejoin: true, LostIncarnation: known.Incarnation})
	if err != nil {
		return true, err
	}
	// The change is committed, so retry the fetch. Failing here would start yet another
	// incarnation.
	for mgr.Topology().Epoch < top.Epoch {
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := mgr.FetchTopology(limited, id)
		cancel()
		if err != nil && (!st.network.IsAlive(id) || wait.Sleep(ctx, checkRetryDelay) != nil) {
			return true, err
		}
	}
	return true, nil
}

// Rejoin starts a new, empty incarnation of a node that has lost its data. Call it before the node
// serves.
func (st *Starter) Rejoin(ctx context.Context) error {
	if !st.stale {
		return st.rejoinCurrent(ctx)
	}
	if err := st.rejoinStale(ctx, st.source.opened.Load()); err != nil {
		return err
	}
	return st.activateManager(ctx, st.source.opened.Load())
}

// rejoinCurrent implements Rejoin for a node whose manager may vote.
func (st *Starter) rejoinCurrent(ctx context.Context) error {
	if len(st.source.Topology().Nodes) == 1 {
		return nil // no other node relies on its promises
	}
	st.cfg.OnPhase(phaseRejoining)
	for st.IsQuarantined() { // the directory, including the manager's state, may be stale too
		if err := st.Refresh(ctx); err != nil {
			return err
		}
		if st.IsQuarantined() {
			_ = wait.Sleep(ctx, joinRetryDelay) // Refresh reports the end of ctx
		}
	}
	for {
		err := st.requestIncarnation(ctx)
		if err == nil || errors.Is(err, topology.ErrRemoved) {
			return err
		}
		st.cfg.Log.Warn("failed to report this node's data loss to the managers; retrying", "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// requestIncarnation makes one attempt to start a new incarnation of this node. In a large cluster all nodes try
// the managers in the same order, so that one manager can combine their requests.
func (st *Starter) requestIncarnation(ctx context.Context) error {
	self, mgr := st.cfg.Self.ID, st.source.manager.Load()
	if top := mgr.Topology(); usesGossip(top) {
		for _, id := range top.Managers {
			if id == self {
				break
			}
			if !st.network.IsAlive(id) {
				continue
			}
			_, err := st.rejoinAt(ctx, mgr, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) || ctx.Err() != nil {
				return err
			}
			st.cfg.Log.Info("a manager did not start a new incarnation of this node; trying the next",
				"node", id.String(), "err", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err := st.admitter.startIncarnation(ctx, self, 0 /* lost: any incarnation */, 0 /* bootID: local request */)
	return err
}

// openManager opens the manager with the stored topology, or one from joining or creating a
// cluster. It then stops the bootstrap voter, which is this node's Paxos acceptor for the first topology.
func (st *Starter) openManager(ctx context.Context) error {
	file := st.cfg.Dir.TopologyFile()
	initial := st.cfg.InitialTopology
	if _, err := os.Stat(string(file)); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(st.cfg.Dir.StorePath()); err == nil {
			return fmt.Errorf("%s has a store but no file %s, which is needed to locate its keys; restore the whole directory from a copy",
				st.cfg.DataDir, filepath.Base(string(file)))
		}
		if len(st.cfg.Join) > 0 {
			// An existing directory without a topology means lost data, unless the node was still
			// bootstrapping.
			top, err := st.joinCluster(ctx, !st.cfg.Dir.IsNew() && !st.bootstrap.voter.hasVoted())
			if err != nil {
				return err
			}
			initial = func() (topology.Topology, error) { return *top, nil }
		}
		initial = st.withEmptyHistory(initial)
	}
	if err := restoreTopologyFile(file, st.source.stored, st.cfg.Log); err != nil {
		return err
	}
	mgr, err := manager.Open(manager.Config{
		Self:              st.cfg.Self.ID,
		TopologyFile:      managerFile{file},
		PaxosFile:         &st.source.paxosFile,
		Call:              newManagerCall(&st.network),
		Now:               st.cfg.Clock.Now,
		Earliest:          st.cfg.Clock.Earliest,
		Log:               st.cfg.Log,
		OnTopologyChange:  st.onTopologyChange,
		Rand:              st.cfg.Rand,
		Timeout:           time.Second,
		PredictLateWrites: st.flusher.predictLateWrites, // a flush spares the later writes of nodes that miss it
		OnUnsavedTopology: st.source.onUnsavedTopology,
		OnUnsavedVote:     func(err error, retry func() error) { st.ReportFailedWrite(taskVotes, err, retry) },
		Retries:           st.cfg.Retries,
	}, initial)
	if err != nil {
		return err
	}
	st.source.opened.Store(mgr)
	if err := st.bootstrap.voter.stopVoting(); err != nil || st.stale {
		return err
	}
	st.fetchNewestTopology(ctx)
	return st.activateManager(ctx, mgr)
}

// activateManager lets the manager vote and serve requests.
func (st *Starter) activateManager(ctx context.Context, mgr *manager.Manager) error {
	st.source.manager.Store(mgr)
	top := mgr.Topology()
	if _, ok := top.Node(st.cfg.Self.ID); !ok {
		return fmt.Errorf("%s: node %v: %w", st.cfg.DataDir, st.cfg.Self.ID, topology.ErrRemoved)
	}
	// If this node is drained, its later removal is the planned end of a detach.
	st.source.drained.recordTopology(&top.Placement, st.cfg.Self.ID)
	st.gossiper.updateConnections(top)
	st.heartbeats.updateClock() // passes the members to the clock
	st.heartbeats.leaveQuarantineIfAlone(ctx)
	return st.source.raiseDirectoryFormat(&top.View)
}

// onTopologyChange is the manager's callback for every topology after the first.
func (st *Starter) onTopologyChange() {
	if known := st.source.KnownTopology(); known != nil {
		st.lag.expireReports(known.Epoch) // this node may have caught up with its peers
	}
	top := st.source.Topology()
	if top == nil {
		return // a scheduled flush may commit before this node has rejoined
	}
	if err := st.source.raiseDirectoryFormat(&top.View); err != nil {
		st.cfg.Log.Error("failed to mark the data directory as unreadable by earlier releases",
			"err", err,
			"hint", "check the disk's health, free space and permissions; do not start an earlier release on this directory")
	}
	st.gossiper.stepNow.Notify()
	st.cfg.OnTopologyChange(top)
	st.source.checkMembership(&top.Placement)
}
