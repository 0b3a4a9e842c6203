package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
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

// EnterCluster makes this node a member of its previous cluster, a cluster that it joins, or a new
// one. It returns once the topology includes this node, or the directory is known to be stale.
func (m *Membership) EnterCluster(ctx context.Context) error {
	if err := m.checkDirectory(ctx); err != nil {
		return err
	}
	return m.openManager(ctx)
}

// Refresh replaces Run on a node that waits with a damaged store. It exchanges heartbeats with all
// peers and fetches the newest topology. It fails if the node must stop.
func (m *Membership) Refresh(ctx context.Context) error {
	if m.checkWithPeers(ctx) && m.IsQuarantined() {
		if m.book.IsStaleCopy() {
			m.cfg.OnStale()
			return datadir.ErrStaleCopy
		}
		m.leaveQuarantine(m.cfg.Self.ID)
	}
	m.fetchNewestTopology(ctx)
	if _, ok := m.KnownTopology().Node(m.cfg.Self.ID); !ok {
		return fmt.Errorf("node %v: %w", m.cfg.Self.ID, topology.ErrRemoved)
	}
	return ctx.Err()
}

// newestPeer is the peer that has reported the highest epoch during a check.
type newestPeer struct {
	mu    sync.Mutex
	id    unkai.NodeID
	epoch unkai.Epoch
}

func (p *newestPeer) record(id unkai.NodeID, epoch unkai.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if epoch >= p.epoch {
		p.id, p.epoch = id, epoch
	}
}

// fetchNewestTopology catches up with the last check, so that a removed node never starts to serve.
func (m *Membership) fetchNewestTopology(ctx context.Context) {
	if m.newest.epoch > m.KnownTopology().Epoch {
		m.network.requireEpoch(m.newest.epoch)
		m.fetchTopology(ctx, m.newest.id)
	}
	m.newest.epoch = 0
}

// IsStale reports whether the data directory is an older copy. If so, the caller must call Rejoin,
// drop the store's contents and then call AnnounceAddress.
func (m *Membership) IsStale() bool { return m.stale }

// AnnounceAddress persists a new announcement of this node's address for heartbeats to spread. The
// node must not hold stale data.
func (m *Membership) AnnounceAddress() error {
	return m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
}

// checkDirectory uses the peers' address books to detect a stale data directory. It starts the
// quarantine if no peer responds. A node without a topology skips the check.
func (m *Membership) checkDirectory(ctx context.Context) error {
	if _, err := os.Stat(string(m.cfg.Dir.TopologyFile())); err != nil {
		return m.AnnounceAddress()
	}
	m.cfg.OnPhase("checking with other nodes whether the data directory is current")
	others := len(m.knownPeers()) + len(m.cfg.Join)
	if others > 0 && !m.checkWithPeers(ctx) {
		m.cfg.Log.Warn("waiting for another node to confirm that the data directory is current", "known", others,
			"hint", "start another node; if all addresses have changed, pass a new one with --join; "+
				"if the other nodes will never return, run 'unkai recover --lost NODE,…'")
		m.network.active.Store(true)
		m.book.KeepSelfEntry()
		return nil
	}
	if m.stale = m.book.IsStaleCopy(); m.stale {
		return nil // the node announces its address after it has dropped its data
	}
	return m.AnnounceAddress()
}

// onStaleDirectory stops this node because a peer knows a later state of it.
func (m *Membership) onStaleDirectory(err error) {
	if m.IsQuarantined() {
		m.cfg.OnStale()
	} else {
		m.cfg.OnFailure(err)
	}
}

// peerLocator returns the ID of a peer to contact.
type peerLocator func(context.Context) (unkai.NodeID, error)

// checkWithPeers fetches the peers' last record of this node, first at known addresses and then by
// host name and --join. It reports whether any peer responded.
func (m *Membership) checkWithPeers(ctx context.Context) bool {
	var known, named []peerLocator
	for _, id := range m.knownPeers() {
		known = append(known, func(context.Context) (unkai.NodeID, error) { return id, nil })
	}
	for _, addr := range append(m.unreachableHostnames(), m.cfg.Join...) {
		named = append(named, func(ctx context.Context) (unkai.NodeID, error) { return m.network.Discover(ctx, addr) })
	}
	return m.pollPeers(ctx, known) || m.pollPeers(ctx, named) // all addresses may have changed
}

// pollPeers retries each peer until it responds or checkTimeout passes, and reports whether any
// responded.
func (m *Membership) pollPeers(ctx context.Context, nodes []peerLocator) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var responded atomic.Bool
	slots := make(chan struct{}, peer.MaxConcurrent)
	for i, locate := range nodes {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			for !m.checkWithPeer(ctx, locate, i < maxSmallCluster) {
				if wait.Sleep(ctx, checkRetryDelay) != nil {
					return
				}
			}
			responded.Store(true)
		})
	}
	wg.Wait()
	return responded.Load()
}

// checkWithPeer exchanges heartbeats with one peer and reports whether it responded. If full is
// set, it also fetches the peer's whole address book. Doing that with a few peers is enough.
func (m *Membership) checkWithPeer(ctx context.Context, locate peerLocator, full bool) bool {
	id, err := locate(ctx)
	if err != nil || id == m.cfg.Self.ID {
		return false
	}
	req := m.briefHeartbeat()
	if full {
		req = m.fullHeartbeat()
	}
	h, err := m.exchangeHeartbeats(ctx, id, req)
	if err != nil {
		return false // the peer is down or still starting
	}
	m.newest.record(id, h.Epoch)
	if !full {
		maps.DeleteFunc(h.AddressBook, func(name string, _ datadir.Address) bool { return name != m.cfg.Self.ID.String() })
	}
	if err := m.applyHeartbeat(id, h); err != nil {
		m.cfg.Log.Warn("failed to persist addresses received from another node", "node", id.String(), "err", err, "hint", diskHint)
	}
	return true
}

func (m *Membership) unreachableHostnames() (out []string) {
	top, known := m.Topology(), m.book.AllByID()
	for _, id := range m.knownPeers() {
		name := known[id].HostPort
		if name != "" && !m.network.IsAlive(id) && !slices.Contains(out, name) && (top == nil || slices.Contains(top.NodeIDs(), id)) {
			out = append(out, name)
		}
	}
	return out
}

// addressesToProbe returns the addresses at which an unreachable member may be: the host names of
// such members and the --join addresses, except those of this node and of connected members.
func (m *Membership) addressesToProbe() []string {
	return m.withoutLiveMembers(append(m.unreachableHostnames(), m.cfg.Join...))
}

// withoutLiveMembers removes the addresses of this node and of connected members, in place. It
// keeps those of connected nodes that this node's topology lacks: they get no regular heartbeats,
// and may be the only ones left that can report a newer topology.
func (m *Membership) withoutLiveMembers(addresses []string) []string {
	top, taken := m.Topology(), map[string]bool{}
	for id, a := range m.book.AllByID() {
		isMember := true
		if top != nil {
			_, isMember = top.Node(id)
		}
		if id == m.cfg.Self.ID || isMember && m.network.IsAlive(id) {
			taken[a.Peer], taken[a.HostPort] = true, true
		}
	}
	return slices.DeleteFunc(addresses, func(addr string) bool { return taken[addr] })
}

func (m *Membership) knownPeers() []unkai.NodeID {
	ids := slices.Sorted(maps.Keys(m.book.AllByID()))
	return slices.DeleteFunc(ids, func(id unkai.NodeID) bool { return id == m.cfg.Self.ID })
}

const phaseRejoining = "waiting for the managers to start a new incarnation of this node"

// rejoinStale starts a new incarnation of a node whose directory is stale. Other nodes must commit
// the change. The local manager has lost promises, so it serves no requests until it has the
// result.
func (m *Membership) rejoinStale(ctx context.Context, mgr *manager.Manager) error {
	m.cfg.OnPhase(phaseRejoining)
	for {
		var errs []error
		var fetchedFrom []unkai.NodeID
		for _, id := range m.knownPeers() {
			fetched, err := m.rejoinAt(ctx, mgr, id)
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
			return n.ID != m.cfg.Self.ID && !slices.Contains(fetchedFrom, n.ID)
		})
		if slices.Equal(top.Managers, []unkai.NodeID{m.cfg.Self.ID}) && !anyUnfetched {
			// This node is the only manager, and has fetched its past decisions from every other
			// node.
			m.manager.Store(mgr)
			return m.rejoinCurrent(ctx)
		}
		m.cfg.Log.Warn("cannot start a new incarnation of this node yet; retrying", "err", errors.Join(errs...),
			"hint", "start the other nodes; if they will never return, run 'unkai recover --lost NODE,…'")
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return ctx.Err()
		}
	}
}

// rejoinAt requests a new incarnation from one node. It also reports whether it fetched that node's
// topology.
func (m *Membership) rejoinAt(ctx context.Context, mgr *manager.Manager, id unkai.NodeID) (fetched bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	if err := mgr.FetchTopology(ctx, id); err != nil {
		return false, err
	}
	known, _ := mgr.Topology().Node(m.cfg.Self.ID)
	top, err := m.sendJoinRequest(ctx, id, joinMessage{Rejoin: true, LostIncarnation: known.Incarnation})
	if err != nil {
		return true, err
	}
	// The change is committed, so retry the fetch. Failing here would start yet another
	// incarnation.
	for mgr.Topology().Epoch < top.Epoch {
		limited, cancel := context.WithTimeout(ctx, checkTimeout)
		err := mgr.FetchTopology(limited, id)
		cancel()
		if err != nil && (!m.network.IsAlive(id) || wait.Sleep(ctx, checkRetryDelay) != nil) {
			return true, err
		}
	}
	return true, nil
}

// Rejoin starts a new, empty incarnation of a node that has lost its data. Call it before the node
// serves.
func (m *Membership) Rejoin(ctx context.Context) error {
	if !m.stale {
		return m.rejoinCurrent(ctx)
	}
	if err := m.rejoinStale(ctx, m.opened.Load()); err != nil {
		return err
	}
	return m.activateManager(m.opened.Load())
}

// rejoinCurrent implements Rejoin for a node whose manager may vote.
func (m *Membership) rejoinCurrent(ctx context.Context) error {
	if len(m.Topology().Nodes) == 1 {
		return nil // no other node relies on its promises
	}
	m.cfg.OnPhase(phaseRejoining)
	for m.IsQuarantined() { // the directory, including the manager's state, may be stale too
		if err := m.Refresh(ctx); err != nil {
			return err
		}
		if m.IsQuarantined() {
			_ = wait.Sleep(ctx, joinRetryDelay) // Refresh reports the end of ctx
		}
	}
	for {
		err := m.requestIncarnation(ctx)
		if err == nil || errors.Is(err, topology.ErrRemoved) {
			return err
		}
		m.cfg.Log.Warn("failed to report this node's data loss to the managers; retrying", "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
		if wait.Sleep(ctx, joinRetryDelay) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// requestIncarnation makes one attempt to start a new incarnation of this node. In a large cluster
// all nodes try the managers in the same order, so that one manager can batch their requests.
func (m *Membership) requestIncarnation(ctx context.Context) error {
	self, mgr := m.cfg.Self.ID, m.manager.Load()
	if top := mgr.Topology(); usesGossip(top) { // earlier releases neither batch requests nor check LostIncarnation
		for _, id := range top.Managers {
			if id == self {
				break
			}
			if !m.network.IsAlive(id) {
				continue
			}
			_, err := m.rejoinAt(ctx, mgr, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) || ctx.Err() != nil {
				return err
			}
			m.cfg.Log.Info("a manager did not start a new incarnation of this node; trying the next", "node", id.String(), "err", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err := m.startIncarnation(ctx, self, 0, 0)
	return err
}

// WarnAddressReused logs advice if this newly joined node has the address of an unreachable member.
// That member has probably lost its disk and will not return.
func (m *Membership) WarnAddressReused() {
	top, self := m.Topology(), m.cfg.Self.ID
	if n, ok := top.Node(self); !ok || n.State != topology.Recognised {
		return
	}
	addrs := m.book.AllByID()
	for _, n := range top.Nodes {
		if n.ID != self && n.State == topology.Attached && addrs[n.ID].Peer == m.cfg.Address() && !m.network.IsAlive(n.ID) {
			m.cfg.Log.Warn("new empty node has the address of an existing member",
				"data", m.cfg.DataDir, "before", n.ID.String(), "command", fmt.Sprintf("unkai replace %v %v", n.ID, self),
				"hint", "if the old disk is lost, run 'unkai replace OLD NEW'; otherwise stop this node and start the old one with its data directory")
		}
	}
}
