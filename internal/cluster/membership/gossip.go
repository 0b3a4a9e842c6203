package membership

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/gossip"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

const (
	// maxSmallCluster is the largest cluster that detects failures by connections alone, which is
	// faster than gossip at that size.
	maxSmallCluster = 16
	// gossipTimeout limits one gossip request.
	gossipTimeout = 3 * time.Second
)

// gossiper drives core/gossip in a large cluster. Gossip complements this node's connections, which
// quickly detect a process that has exited, but detect a stalled one only during a request.
//
// Package gossip is a SWIM-style failure detector without I/O. The gossiper gives it the time and the members,
// sends its messages, and applies its verdicts. A verdict concerns one boot ID of a node. See
// docs/decisions/failure-detection.md.
type gossiper struct {
	*env
	live   *liveness
	source *topologySource
	addrs  *locator

	startedAt time.Time
	stepNow   wait.Signal // wakes run
	changes   wait.Signal // wakes applyChanges

	mu         sync.Mutex // guards state, top and nextStepAt
	state      *gossip.Gossip
	top        *topology.Topology // the topology last passed to state
	nextStepAt int64              // when run next calls Step, in the time of nowMillis

	pinMu     sync.Mutex  // guards the fields below, and orders the calls of KeepConnected
	hasPinned bool        // updateConnections has called KeepConnected
	pinned    []kv.NodeID // the argument of that call; nil means all nodes
}

// connectionKeeper is a network that closes idle connections and relies on gossip for those nodes.
// The network uses a node's presumed boot ID while it has no connection to that node. 0 marks the node as dead.
type connectionKeeper interface {
	KeepConnected([]kv.NodeID)
	SetPresumedBootID(id kv.NodeID, bootID uint64)
}

func (g *gossiper) init() {
	self := g.cfg.Self.ID
	g.startedAt = time.Now()
	g.stepNow = wait.NewSignal()
	g.changes = wait.NewSignal()
	g.live.dead.Store(&map[kv.NodeID]uint64{})
	g.state = gossip.New(gossip.Config{
		Self:           self,
		BootID:         g.cfg.Network.BootID(self),
		InitialVersion: uint64(max(1, g.cfg.Clock.System())),
		Rand:           g.cfg.Rand,
	})
	if keeper, ok := g.network.Network.(connectionKeeper); ok {
		keeper.KeepConnected([]kv.NodeID{}) // pin no connections until the members are known
	}
}

// updateConnections keeps connections open to all members of a small cluster, and only to the
// gossip targets in a large one.
func (g *gossiper) updateConnections(top *topology.Topology) {
	keeper, ok := g.network.Network.(connectionKeeper)
	if !ok || top == nil {
		return
	}
	g.pinMu.Lock()
	defer g.pinMu.Unlock()
	var ids []kv.NodeID
	if usesGossip(top) {
		ids = g.gossipTargets()
	}
	if !g.hasPinned || (ids == nil) != (g.pinned == nil) || !slices.Equal(ids, g.pinned) {
		g.hasPinned, g.pinned = true, ids
		keeper.KeepConnected(ids)
	}
}

func (g *gossiper) gossipTargets() []kv.NodeID {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.Targets()
}

func usesGossip(top *topology.Topology) bool {
	return top != nil && len(top.Nodes) > maxSmallCluster
}

// nowMillis returns the time for package gossip. It starts at 1, because that package uses 0 for "never".
func (g *gossiper) nowMillis() int64 { return time.Since(g.startedAt).Milliseconds() + 1 }

// run sends gossip until ctx ends. It is idle in a small cluster and during quarantine.
// A quarantined node waits for a peer to confirm that its data directory is current.
func (g *gossiper) run(ctx context.Context) {
	defer g.live.isGossiping.Store(false)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for g.stepNow.Wait(ctx.Done(), timer.C) {
		top := g.source.Topology()
		g.live.isGossiping.Store(usesGossip(top) && !g.IsQuarantined())
		if !g.live.isGossiping.Load() {
			g.updateConnections(top)
			continue // a topology change or the next heartbeat round wakes this loop
		}
		messages := g.stepProtocol(top)
		g.updateConnections(top)
		for _, req := range messages {
			c := &gossipCall{g: g, to: req.To}
			c.Kind = peer.MsgGossip
			c.Body = req.Body
			c.Timeout = gossipTimeout
			c.Done = c
			g.network.Call(req.To, &c.Call)
		}
		g.mu.Lock()
		timer.Reset(time.Duration(g.nextStepAt-g.nowMillis()) * time.Millisecond)
		g.mu.Unlock()
	}
}

func (g *gossiper) stepProtocol(top *topology.Topology) []gossip.Message {
	defer g.notifyChanges()
	g.mu.Lock()
	defer g.mu.Unlock()
	if top != g.top {
		members := make([]gossip.Member, len(top.Nodes))
		for i, n := range top.Nodes {
			members[i] = gossip.Member{ID: n.ID, Zone: n.Zone}
		}
		g.state.SetMembers(g.nowMillis(), gossip.NewRing(members), top.Epoch)
		g.top = top
	}
	now := g.nowMillis()
	out := g.state.Step(now)
	g.nextStepAt = g.state.NextStepAt(now)
	return out
}

// publishStatus passes the status in this node's heartbeat to the gossip protocol, which spreads it.
func (g *gossiper) publishStatus(h *heartbeat) {
	g.mu.Lock()
	ownAddr := h.AddressBook[g.cfg.Self.ID.String()]
	g.state.SetStatus(gossip.Status{
		Epoch: h.Epoch, Serving: h.Serving, Full: h.StoreFull, Clients: uint64(h.Clients),
		Addr: gossip.Address{Peer: ownAddr.Peer, Name: ownAddr.HostPort, AnnouncedAt: uint64(ownAddr.AnnouncedAt)},
	})
	g.mu.Unlock()
	if !g.live.isGossiping.Load() && usesGossip(g.source.Topology()) {
		g.stepNow.Notify()
	}
}

const (
	// addressSaveInterval is the minimum time between two writes of gossiped addresses to the address book.
	// Many addresses can change together, and each write replaces the whole file.
	addressSaveInterval = 5 * time.Second
	// applyRetryDelay is the pause before applyChanges retries the entries and addresses that had to wait.
	applyRetryDelay = time.Second
)

// applyChanges passes gossiped changes to the rest of the node until ctx ends.
func (g *gossiper) applyChanges(ctx context.Context) {
	pending, moved := map[kv.NodeID]gossip.Entry{}, map[string]datadir.Address{}
	var savedAt time.Time
	retry := time.NewTimer(0)
	defer retry.Stop()
	for g.changes.Wait(ctx.Done(), retry.C) {
		g.mu.Lock()
		for _, e := range g.state.DrainChanges() {
			pending[e.ID] = e
		}
		g.mu.Unlock()
		g.applyEntries(pending, moved)
		if len(moved) > 0 && time.Since(savedAt) >= addressSaveInterval {
			savedAt = time.Now()
			if err := g.addrs.book.Merge(moved); err != nil {
				g.cfg.Log.Warn("failed to persist the addresses of other nodes", "err", err, "hint", diskHint)
			}
			clear(moved)
		}
		if len(pending)+len(moved) > 0 {
			retry.Reset(applyRetryDelay)
		}
	}
}

// applyEntries applies entries and deletes them from the map, except those that must be retried.
// New addresses take effect immediately and are added to moved, which the caller persists.
func (g *gossiper) applyEntries(entries map[kv.NodeID]gossip.Entry, moved map[string]datadir.Address) {
	dead, top := maps.Clone(*g.live.dead.Load()), g.source.Topology()
	for id, e := range entries {
		delete(dead, id)
		if e.State == gossip.Dead {
			dead[id] = e.BootID
		}
	}
	maps.DeleteFunc(dead, func(id kv.NodeID, _ uint64) bool { _, member := top.Node(id); return !member })
	g.live.dead.Store(&dead)
	keeper, hasKeeper := g.network.Network.(connectionKeeper)
	for id, e := range entries {
		if _, member := top.Node(id); !member {
			delete(entries, id)
			continue
		}
		// Gossip about an earlier process may arrive after its successor has announced an address.
		known := g.addrs.book.Lookup(id)[id.String()]
		if p := e.Status.Addr; p.Peer != "" && p.Peer != known.Peer && int64(p.AnnouncedAt) > known.AnnouncedAt {
			moved[id.String()] = datadir.Address{Peer: p.Peer, HostPort: p.Name, AnnouncedAt: int64(p.AnnouncedAt)}
			g.network.SetAddr(id, p.Peer)
		}
		alive := e.State != gossip.Dead
		if hasKeeper && alive {
			keeper.SetPresumedBootID(id, e.BootID)
		} else if hasKeeper {
			keeper.SetPresumedBootID(id, 0)
		}
		// Gossip only marks a process as serving. Shutdowns arrive by heartbeat, and the entry may
		// describe a process that has been replaced.
		if bootID := g.network.BootID(id); alive && bootID != 0 && bootID != e.BootID {
			continue // retry once the connection to the previous process has closed
		}
		if alive && e.Status.Serving {
			reported := readiness{bootID: e.BootID, serving: true, epoch: e.Status.Epoch}
			g.live.recordPeerStatus(id, reported, e.Status.Full, int64(e.Status.Clients))
		}
		delete(entries, id)
	}
}

// gossipCall is one gossip request. It passes its response or failure to the protocol.
type gossipCall struct {
	peer.Call
	g  *gossiper
	to kv.NodeID
}

func (c *gossipCall) CallDone(*peer.Call) {
	g := c.g
	var remoteErr *peer.RemoteError
	g.mu.Lock()
	switch now := g.nowMillis(); {
	case c.Err == nil:
		if err := g.state.HandleResponse(now, c.to, c.Reply); err != nil {
			g.cfg.Log.Debug("received invalid gossip", "node", c.to.String(), "err", err)
		}
	case errors.As(c.Err, &remoteErr):
		g.state.HandleRejection(now, c.to)
	default:
		g.state.HandleFailure(now, c.to, errors.Is(c.Err, peer.ErrUnreachable) || errors.Is(c.Err, peer.ErrConnLost))
	}
	g.mu.Unlock()
	g.notifyChanges()
}

// Serve implements peer.Handler for the gossip of other nodes.
func (g *gossiper) Serve(req *peer.Request) {
	g.mu.Lock()
	resp, err := g.state.HandleRequest(g.nowMillis(), req.From, req.Body)
	g.mu.Unlock()
	if err != nil {
		req.RejectError(err)
		return
	}
	req.Respond(resp)
	g.notifyChanges()
}

// notifyChanges wakes the goroutines that have work after the gossip state has changed.
func (g *gossiper) notifyChanges() {
	g.mu.Lock()
	changed := g.state.HasChanges()
	newerPeer := g.state.PopNewerPeer()
	dueSooner := g.live.isGossiping.Load() && g.state.NextStepAt(g.nowMillis()) < g.nextStepAt
	g.mu.Unlock()
	if newerPeer != 0 {
		g.source.NotifyNewerTopology(newerPeer)
	}
	if dueSooner {
		g.stepNow.Notify()
	}
	if changed {
		g.changes.Notify()
	}
}

const diskHint = "check the disk's health, free space and permissions"
