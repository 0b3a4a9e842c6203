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
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/wait"
)

const (
	// checkLimit is how long a node that starts waits for what others last saw of it. One
	// that cannot reach them has to go on without: all may be starting.
	checkLimit = time.Second
	checkEvery = 50 * time.Millisecond
)

// EnterCluster makes this node a member: of the cluster that it was in, of one that it joins, or
// of a new one. It returns when there is a topology with this node in it.
func (m *Membership) EnterCluster(ctx context.Context) error {
	if err := m.checkDirectory(ctx); err != nil {
		return err
	}
	if err := m.enter(ctx); err != nil {
		return err
	}
	m.updateClock()
	if len(m.Topology().Nodes) == 1 { // whoever else has an address here is gone for good
		m.leaveQuarantine(m.cfg.Self.ID)
	}
	return nil
}

// IsStale reports whether the data directory is an older copy: what its store holds has to
// be dropped. Then Announce.
func (m *Membership) IsStale() bool { return m.stale }

// AnnounceAddress tells the others where this node is, once it holds nothing that is stale.
func (m *Membership) AnnounceAddress() error {
	return m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
}

// checkDirectory asks the others which version of this node's data they last saw, and notes
// whether its directory is an older copy. A node that nobody has seen yet does not ask.
func (m *Membership) checkDirectory(ctx context.Context) error {
	if _, err := os.Stat(string(m.cfg.Dir.TopologyFile())); err != nil {
		return m.AnnounceAddress()
	}
	m.cfg.OnPhase("checking with other nodes whether the data directory is current")
	others := len(m.others()) + len(m.cfg.Join)
	asked := others == 0 || m.askAll(ctx)
	if !asked && m.cfg.Restored {
		m.cfg.Log.Warn("cannot verify that the data directory is current; continuing because of --restored", "data", m.cfg.DataDir,
			"hint", "if the directory is an old copy, later acknowledged writes may be lost; omit --restored at the next start")
	} else if !asked {
		m.cfg.Log.Warn("waiting for another node to confirm that the data directory is current", "known", others,
			"hint", "start another node; if all addresses have changed, pass a new one with --join; if no node with "+
				"newer data will ever return, start each remaining node once with --restored")
		m.network.on.Store(true)
		m.book.KeepSelfEntry()
		return nil
	}
	if m.stale = m.book.IsStaleCopy(); m.stale && m.cfg.Restored {
		m.warnRestored()
		m.stale = false
	}
	if m.stale {
		m.cfg.Log.Warn("the data directory is an older copy: this node rejoins empty and copies its data from the other nodes", "data", m.cfg.DataDir)
		return nil // it tells where it is when it has
	}
	return m.AnnounceAddress()
}

func (m *Membership) warnRestored() {
	m.cfg.Log.Warn("the data directory is an older copy; continuing because of --restored", "data", m.cfg.DataDir,
		"hint", "writes acknowledged after the copy was made may be lost; omit --restored at the next start")
}

// outdated ends this node, of which another remembers a later time; unless it was told
// to go on with an older copy.
func (m *Membership) outdated(err error) {
	if !m.cfg.Restored {
		m.cfg.OnFailure(err)
		return
	}
	m.warnRestored()
	m.announceSelf()
}

// find finds out whom to ask.
type find func(context.Context) (unkai.NodeID, error)

// askAll asks the others which version of this node's data they last saw, and reports
// whether any has answered.
func (m *Membership) askAll(ctx context.Context) bool {
	var known, named []find
	for _, id := range m.others() {
		known = append(known, func(context.Context) (unkai.NodeID, error) { return id, nil })
	}
	for _, addr := range append(m.names(), m.cfg.Join...) {
		named = append(named, func(ctx context.Context) (unkai.NodeID, error) { return m.network.Discover(ctx, addr) })
	}
	return m.askAny(ctx, known) || m.askAny(ctx, named) // all addresses may have changed
}

func (m *Membership) askAny(ctx context.Context, nodes []find) bool {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	var all sync.WaitGroup
	var answered atomic.Bool
	slots := make(chan struct{}, peer.MaxConcurrent)
	for i, who := range nodes {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			for !m.askOne(ctx, who, i < fewNodes) {
				if wait.Sleep(ctx, checkEvery) != nil {
					return
				}
			}
			answered.Store(true)
		})
	}
	all.Wait()
	return answered.Load()
}

// askOne asks one of them, and if whole also for all addresses that it knows: a few know enough.
func (m *Membership) askOne(ctx context.Context, who find, whole bool) bool {
	id, err := who(ctx)
	if err != nil || id == m.cfg.Self.ID {
		return false
	}
	q := m.brief()
	if whole {
		q = m.heartbeat()
	}
	h, err := m.exchange(ctx, id, q)
	if err != nil {
		return false // it is not there, or not yet
	}
	if !whole {
		maps.DeleteFunc(h.AddressBook, func(name string, _ datadir.Address) bool { return name != m.cfg.Self.ID.String() })
	}
	if err := m.heard(id, h); err != nil {
		m.cfg.Log.Warn("failed to persist addresses received from another node", "node", id.String(), "err", err, "hint", diskHint)
	}
	return true
}

// names are what the other members call themselves that cannot be reached.
func (m *Membership) names() (out []string) {
	top, known := m.Topology(), m.book.AllByID()
	for _, id := range m.others() {
		name := known[id].HostPort
		if name != "" && !m.network.IsAlive(id) && !slices.Contains(out, name) && (top == nil || slices.Contains(top.NodeIDs(), id)) {
			out = append(out, name)
		}
	}
	return out
}

// unknown are the addresses at which a member may be that cannot be reached: the names of those,
// and --join without the places of this node and of members that are there.
func (m *Membership) unknown() []string {
	return m.withoutLiveMembers(append(m.names(), m.cfg.Join...))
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

// others are the other nodes whose addresses are known, in the order of their ids.
func (m *Membership) others() []unkai.NodeID {
	ids := slices.Sorted(maps.Keys(m.book.AllByID()))
	return slices.DeleteFunc(ids, func(id unkai.NodeID) bool { return id == m.cfg.Self.ID })
}

const waitsToRejoin = "waiting for the managers to start a new incarnation of this node"

// rejoinStale has a node whose directory is an older copy begin a new incarnation.
// Others decide it: this node's own manager has forgotten what it promised, and
// answers nobody until it knows of that decision.
func (m *Membership) rejoinStale(ctx context.Context, own *manager.Manager) error {
	m.cfg.OnPhase(waitsToRejoin)
	for {
		var errs []error
		var caught []unkai.NodeID
		for _, id := range m.others() {
			heard, err := m.rejoinAt(ctx, own, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) {
				return err
			}
			if heard {
				caught = append(caught, id)
			}
			errs = append(errs, err)
		}
		top := own.Topology()
		unheard := slices.ContainsFunc(top.Nodes, func(n topology.Node) bool {
			return n.ID != m.cfg.Self.ID && !slices.Contains(caught, n.ID)
		})
		if slices.Equal(top.Managers, []unkai.NodeID{m.cfg.Self.ID}) && !unheard {
			// Nobody else can decide it, and all have told what this node decided and told.
			m.manager.Store(own)
			return m.Rejoin(ctx)
		}
		m.cfg.Log.Warn("cannot start a new incarnation of this node yet; retrying", "err", errors.Join(errs...),
			"hint", "start the other nodes; if no node with newer data will ever return, start each remaining node once with --restored")
		if wait.Sleep(ctx, retryEvery) != nil {
			return ctx.Err()
		}
	}
}

// rejoinAt asks one node. It reports also whether that has told its topology.
func (m *Membership) rejoinAt(ctx context.Context, own *manager.Manager, id unkai.NodeID) (heard bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	if err := own.FetchTopology(ctx, id); err != nil {
		return false, err
	}
	known, _ := own.Topology().Node(m.cfg.Self.ID)
	top, err := m.askToJoin(ctx, id, joinQuestion{Rejoin: true, LostIncarnation: known.Incarnation})
	if err != nil {
		return true, err
	}
	// It is decided. Were a lost message taken for a refusal, another incarnation would begin.
	for own.Topology().Epoch < top.Epoch {
		limited, cancel := context.WithTimeout(ctx, checkLimit)
		err := own.FetchTopology(limited, id)
		cancel()
		if err != nil && (!m.network.IsAlive(id) || wait.Sleep(ctx, checkEvery) != nil) {
			return true, err
		}
	}
	return true, nil
}

// Rejoin has a node that lost what it held begin a new incarnation, which holds
// nothing, before it answers for anything.
func (m *Membership) Rejoin(ctx context.Context) error {
	if len(m.Topology().Nodes) == 1 {
		return nil // nobody else relies on what it promised
	}
	m.cfg.OnPhase(waitsToRejoin)
	for m.IsQuarantined() { // its directory may be older, too, and its manager with it
		if !m.askAll(ctx) {
			if wait.Sleep(ctx, retryEvery) != nil {
				return ctx.Err()
			}
			continue
		}
		if m.book.IsStaleCopy() {
			return datadir.ErrStaleCopy
		}
		m.leaveQuarantine(m.cfg.Self.ID)
	}
	for {
		err := m.beReborn(ctx)
		if err == nil || errors.Is(err, topology.ErrRemoved) {
			return err
		}
		m.cfg.Log.Warn("failed to report this node's data loss to the managers; retrying", "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
		if wait.Sleep(ctx, retryEvery) != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// beReborn has the managers begin a new incarnation of this node. Where many may have been started
// together they ask the same one, who has one topology decided for all of them.
func (m *Membership) beReborn(ctx context.Context) error {
	self, own := m.cfg.Self.ID, m.manager.Load()
	if top := own.Topology(); gossips(top) { // who is of an earlier release takes nobody along, nor heeds what was lost
		for _, id := range top.Managers {
			if id == self {
				break
			}
			if !m.network.IsAlive(id) {
				continue
			}
			_, err := m.rejoinAt(ctx, own, id)
			if err == nil || errors.Is(err, topology.ErrRemoved) || ctx.Err() != nil {
				return err
			}
			m.cfg.Log.Info("a manager did not start a new incarnation of this node; trying the next", "node", id.String(), "err", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	_, err := m.bear(ctx, self, 0, 0)
	return err
}

// WarnAddressReused says what to do when this node has just joined, and another member was
// last at its address: whose disk was lost, it seems, and who is waited for in vain.
func (m *Membership) WarnAddressReused() {
	top, self := m.Topology(), m.cfg.Self.ID
	if n, ok := top.Node(self); !ok || n.State != topology.Recognised {
		return
	}
	where := m.book.AllByID()
	for _, n := range top.Nodes {
		if n.ID != self && n.State == topology.Attached && where[n.ID].Peer == m.cfg.Address() && !m.network.IsAlive(n.ID) {
			m.cfg.Log.Warn("new empty node has the address of an existing member",
				"data", m.cfg.DataDir, "before", n.ID.String(), "command", fmt.Sprintf("unkai replace %v %v", n.ID, self),
				"hint", "if the old disk is lost, run 'unkai replace OLD NEW'; otherwise stop this node and start the old one with its data directory")
		}
	}
}
