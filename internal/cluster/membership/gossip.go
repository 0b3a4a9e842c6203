package membership

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/gossip"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
)

const (
	// gossipLevel is that of the first release whose nodes gossip.
	gossipLevel = 3
	// fewNodes is up to how many nodes judge each other by their connections alone, which is
	// faster while they are few.
	fewNodes = 16
	// gossipWait is how long an answer may take: as long as three beats.
	gossipWait = 3 * time.Second
)

// gossiper is this node's part in the gossip of a large cluster. What is said there of a death
// counts beside this node's own connections: they tell soon that a process has ended, and of one
// that stands still only when it is asked for something. The zero value takes no part.
type gossiper struct {
	m       *Membership
	began   time.Time
	early   chan struct{} // there is something to do
	changes chan struct{} // others have changed
	on      atomic.Bool
	dead    atomic.Pointer[map[unkai.NodeID]uint64] // which run of a node is; copied on write

	mu    sync.Mutex
	state *gossip.Gossip
	top   *topology.Topology // that state goes by
	next  int64              // when Step is due

	keeping sync.Mutex
	keeps   bool           // it was said to whom connections stay
	kept    []unkai.NodeID // that is to these; nil: to all
}

// keeper is a network that closes connections which nobody uses, and then goes by what others say.
type keeper interface {
	KeepConnected([]unkai.NodeID)
	SetPresumedBootID(id unkai.NodeID, run uint64)
}

func (g *gossiper) open(m *Membership) {
	self := m.cfg.Self.ID
	g.m, g.began, g.early, g.changes = m, time.Now(), make(chan struct{}, 1), make(chan struct{}, 1)
	g.dead.Store(&map[unkai.NodeID]uint64{})
	g.state = gossip.New(gossip.Config{Self: self, BootID: m.cfg.Network.BootID(self), InitialVersion: uint64(max(1, m.cfg.Clock.System())), Rand: m.cfg.Rand})
	if port, ok := m.network.Network.(keeper); ok {
		port.KeepConnected([]unkai.NodeID{}) // until this node knows who the others are
	}
}

// keep has connections to all members stay in a small cluster, and in a large one those to the
// friends of this node.
func (g *gossiper) keep(top *topology.Topology) {
	port, ok := g.m.network.Network.(keeper)
	if !ok || top == nil {
		return
	}
	g.keeping.Lock()
	defer g.keeping.Unlock()
	var ids []unkai.NodeID
	if gossips(top) {
		ids = g.friends()
	}
	if !g.keeps || (ids == nil) != (g.kept == nil) || !slices.Equal(ids, g.kept) {
		g.keeps, g.kept = true, ids
		port.KeepConnected(ids)
	}
}

// friends are those with whom this node talks again and again.
func (g *gossiper) friends() []unkai.NodeID {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.Targets()
}

// gossips reports whether the members of a topology do.
func gossips(top *topology.Topology) bool {
	return top != nil && top.FeatureLevel() >= gossipLevel && len(top.Nodes) > fewNodes
}

func (g *gossiper) now() int64 { return time.Since(g.began).Milliseconds() + 1 }

// run takes part until ctx ends. It sleeps while the cluster is small.
func (g *gossiper) run(ctx context.Context) {
	defer g.on.Store(false)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.early:
		case <-timer.C:
		}
		top := g.m.Topology()
		g.on.Store(gossips(top) && !g.m.IsQuarantined())
		if !g.on.Load() {
			g.keep(top)
			continue // a new topology, or the next second, comes early
		}
		messages := g.step(top)
		g.keep(top)
		for _, q := range messages {
			c := &gossipCall{g: g, to: q.To}
			c.Kind, c.Body, c.Timeout, c.Done = peer.MsgGossip, q.Body, gossipWait, c
			g.m.network.Call(q.To, &c.Call)
		}
		g.mu.Lock()
		timer.Reset(time.Duration(g.next-g.now()) * time.Millisecond)
		g.mu.Unlock()
	}
}

// step does what is due.
func (g *gossiper) step(top *topology.Topology) []gossip.Message {
	defer g.spread()
	g.mu.Lock()
	defer g.mu.Unlock()
	if top != g.top {
		members := make([]gossip.Member, len(top.Nodes))
		for i, n := range top.Nodes {
			members[i] = gossip.Member{ID: n.ID, Zone: n.Zone}
		}
		g.state.SetMembers(g.now(), gossip.NewRing(members), top.Epoch)
		g.top = top
	}
	now := g.now()
	out := g.state.Step(now)
	g.next = g.state.NextStepAt(now)
	return out
}

// wake has run look at once what there is to do.
func (g *gossiper) wake() {
	select {
	case g.early <- struct{}{}:
	default:
	}
}

// isDead reports whether the others hold a run of a node for dead.
func (g *gossiper) isDead(id unkai.NodeID, run uint64) bool {
	return run != 0 && g.on.Load() && (*g.dead.Load())[id] == run
}

// say notes how this node is, for the others to hear.
func (g *gossiper) say(h *heartbeat) {
	g.mu.Lock()
	own := h.AddressBook[g.m.cfg.Self.ID.String()]
	g.state.SetStatus(gossip.Status{
		Epoch: h.Epoch, Serving: *h.Serving, Full: h.StoreFull, Clients: uint64(h.Clients),
		Addr: gossip.Address{Peer: own.Peer, Name: own.HostPort, AnnouncedAt: uint64(own.AnnouncedAt), PrevAnnouncedAt: uint64(own.PrevAnnouncedAt)},
	})
	g.mu.Unlock()
	if !g.on.Load() && gossips(g.m.Topology()) {
		g.wake()
	}
}

const (
	// learnEvery is how long at least lies between two times that addresses are written down, and
	// tryAgain after what time a node is looked at again whose last run is connected still.
	learnEvery = 5 * time.Second
	tryAgain   = time.Second
)

// follow has the rest of this node know what the others say of themselves.
func (g *gossiper) follow(ctx context.Context) {
	waiting, moved := map[unkai.NodeID]gossip.Entry{}, map[string]datadir.Address{}
	var written time.Time
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-again.C:
		case <-g.changes:
		}
		g.mu.Lock()
		for _, e := range g.state.DrainChanges() {
			waiting[e.ID] = e
		}
		g.mu.Unlock()
		g.learn(waiting, moved)
		if len(moved) > 0 && time.Since(written) >= learnEvery {
			written = time.Now()
			if err := g.m.book.Merge(moved); err != nil {
				g.m.cfg.Log.Warn("failed to persist the addresses of other nodes", "err", err, "hint", diskHint)
			}
			clear(moved)
		}
		if len(waiting)+len(moved) > 0 {
			again.Reset(tryAgain)
		}
	}
}

// learn takes notice of what has changed, and leaves what has to wait. To moved it adds new addresses,
// which are used at once.
func (g *gossiper) learn(entries map[unkai.NodeID]gossip.Entry, moved map[string]datadir.Address) {
	dead, top := maps.Clone(*g.dead.Load()), g.m.Topology()
	for id, e := range entries {
		delete(dead, id)
		if e.State == gossip.Dead {
			dead[id] = e.BootID
		}
	}
	maps.DeleteFunc(dead, func(id unkai.NodeID, _ uint64) bool { _, member := top.Node(id); return !member })
	g.dead.Store(&dead)
	port, keeps := g.m.network.Network.(keeper)
	for id, e := range entries {
		if _, member := top.Node(id); !member {
			delete(entries, id)
			continue
		}
		// What is known of a run that is over may come when the next one has told where it is.
		known := g.m.book.Lookup(id)[id.String()]
		if p := e.Status.Addr; p.Peer != "" && p.Peer != known.Peer && int64(p.AnnouncedAt) > known.AnnouncedAt {
			moved[id.String()] = datadir.Address{Peer: p.Peer, HostPort: p.Name, AnnouncedAt: int64(p.AnnouncedAt), PrevAnnouncedAt: int64(p.PrevAnnouncedAt)}
			g.m.network.SetAddr(id, p.Peer)
		}
		alive := e.State != gossip.Dead
		if keeps && alive {
			port.SetPresumedBootID(id, e.BootID)
		} else if keeps {
			port.SetPresumedBootID(id, 0)
		}
		// That a run serves no more it says by a heartbeat, and another one may have taken its place.
		if run := g.m.network.BootID(id); alive && run != 0 && run != e.BootID {
			continue // the connection to the one before has not ended yet
		}
		if alive && e.Status.Serving {
			g.m.noteSaid(id, readiness{run: e.BootID, serves: true, epoch: e.Status.Epoch}, e.Status.Full, int64(e.Status.Clients))
		}
		delete(entries, id)
	}
}

// gossipCall is a question to another member.
type gossipCall struct {
	peer.Call
	g  *gossiper
	to unkai.NodeID
}

// CallDone implements peer.Done.
func (c *gossipCall) CallDone(*peer.Call) {
	g, refused := c.g, (*peer.RemoteError)(nil)
	g.mu.Lock()
	switch now := g.now(); {
	case c.Err == nil:
		if err := g.state.HandleResponse(now, c.to, c.Reply); err != nil {
			g.m.cfg.Log.Debug("received invalid gossip", "node", c.to.String(), "err", err)
		}
	case errors.As(c.Err, &refused):
		g.state.HandleRejection(now, c.to)
	default:
		g.state.HandleFailure(now, c.to, errors.Is(c.Err, peer.ErrUnreachable) || errors.Is(c.Err, peer.ErrConnLost))
	}
	g.mu.Unlock()
	g.spread()
}

// Serve implements peer.Handler: it takes the question of another member.
func (g *gossiper) Serve(q *peer.Request) {
	g.mu.Lock()
	answer, err := g.state.HandleRequest(g.now(), q.From, q.Body)
	g.mu.Unlock()
	if err != nil {
		q.Reject(err.Error())
		return
	}
	q.Respond(answer)
	g.spread()
}

// spread has the rest of this node know what has changed.
func (g *gossiper) spread() {
	g.mu.Lock()
	changed, ahead := g.state.HasChanges(), g.state.PopNewerPeer()
	early := g.on.Load() && g.state.NextStepAt(g.now()) < g.next
	g.mu.Unlock()
	if ahead != 0 {
		g.m.NotifyNewerTopology(ahead)
	}
	if early {
		g.wake()
	}
	if changed {
		select {
		case g.changes <- struct{}{}:
		default:
		}
	}
}

const diskHint = "check the disk's health, free space and permissions"
