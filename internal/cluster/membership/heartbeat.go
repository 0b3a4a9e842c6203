package membership

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/clock"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

const heartbeatMethod rpc.Method[*heartbeat, *heartbeat] = "hello"

// heartbeat tells what a node knows of where the others are and which topology is
// the newest, and how it is itself. The answer is the other's.
type heartbeat struct {
	Epoch       unkai.Epoch                `json:"epoch"`
	AddressBook map[string]datadir.Address `json:"book"`
	// Brief says that Book has only who sends it, and that the answer need not have more than
	// both of them. Else it has what is missing in Book.
	Brief     bool `json:"brief,omitempty"`
	StoreFull bool `json:"full,omitempty"` // its store refuses growth
	// BootID is of its process, and Serves whether that serves already, and still; nil: it is
	// of an earlier build, which does not say.
	BootID  uint64 `json:"run,omitempty"`
	Serving *bool  `json:"serves,omitempty"`
	// Stopping says that this run serves no more, whatever else of it comes late.
	Stopping bool `json:"ends,omitempty"`
	// Forecasts are what it will do automatically, if it is the leader.
	Forecasts []api.Forecast `json:"prospects,omitempty"`
	// Version is the release that it runs, and Level the highest that it knows; 0: the first.
	Version      string `json:"version,omitempty"`
	FeatureLevel int    `json:"level,omitempty"`
	// Clients are connected to it.
	Clients int64 `json:"clients,omitempty"`
	// OldGateways, of an earlier release, likewise.
	OldGateways int `json:"old_gateways,omitempty"`
	// Clock is nil in heartbeats of earlier releases.
	Clock *clock.Reading `json:"clock,omitempty"`
}

// readiness is what a heartbeat says of the run that it is of. Of a node that does not say,
// being of an earlier build, the connected run is taken to serve, as builds like that judge
// each other.
func (h *heartbeat) readiness(connected uint64) readiness {
	if h.Serving == nil {
		return readiness{run: connected, serves: true, epoch: h.Epoch}
	}
	return readiness{run: h.BootID, serves: *h.Serving, last: h.Stopping, epoch: h.Epoch}
}

const (
	// heartbeatEvery is how often a node sends heartbeats to others; see turn.
	heartbeatEvery = time.Second
	// announceEvery is how many heartbeats go by until a node notes, and tells, that it is
	// still there: by that much an old copy of its directory may escape notice.
	announceEvery = 10
)

// sendHeartbeats tells the others now and then how this node is: so addresses and epochs
// spread, and connections stay open.
func (m *Membership) sendHeartbeats(ctx context.Context) {
	tick := time.NewTicker(heartbeatEvery)
	defer tick.Stop()
	slots := make(chan struct{}, peer.MaxConcurrent)
	strangers := map[unkai.NodeID]time.Time{}
	for round := 0; ; round++ {
		top := m.Topology()
		others := make([]unkai.NodeID, 0, len(top.Nodes))
		reached, missing := false, len(top.Nodes) == 1 // who is alone may have been meant for another cluster
		for _, n := range top.Nodes {
			if n.ID != m.cfg.Self.ID {
				others = append(others, n.ID)
				alive := m.network.IsAlive(n.ID)
				reached, missing = reached || alive, missing || !alive
			}
		}
		if missing && round%4 == 0 { // its address may have changed, and all that it knows of others
			for _, addr := range m.unknown() {
				try(slots, func() { _, _ = m.callAddress(ctx, addr) }) // a later round retries
			}
		}
		m.noteSelf()
		m.updateClock()
		m.peers.forget(top)
		if round%announceEvery == announceEvery-1 {
			m.touch()
			if reached || len(top.Nodes) == 1 { // else this node may have missed who has joined
				m.forgetStrangers(m.Topology(), strangers) // who has joined just now is none
			}
		}
		whole, brief := sync.OnceValue(m.heartbeat), m.brief()
		m.gossiper.say(brief)
		if m.gossiper.on.Load() {
			for _, c := range m.calls(others, round, len(brief.Forecasts) > 0) {
				h := brief
				if c.whole {
					h = whole()
				}
				try(slots, func() { m.sendHeartbeat(ctx, c.to, h) })
			}
			m.surveyClocks(ctx, slots, others, round, brief)
			others = nil
		}
		for k := range others {
			i := after(k, len(others), round)
			id := others[i]
			switch calls, tells := turn(i, len(others), round); {
			case tells || m.IsQuarantined():
				h := whole()
				try(slots, func() { m.sendHeartbeat(ctx, id, h) })
			case calls || m.hasNews(id, brief):
				try(slots, func() { m.sendHeartbeat(ctx, id, brief) })
			}
		}
		select {
		case <-ctx.Done():
			for range peer.MaxConcurrent {
				slots <- struct{}{}
			}
			return
		case <-tick.C:
		}
	}
}

// touch notes that this node is still there, where an old copy of its store or of its
// directory will not have it.
func (m *Membership) touch() {
	var err error
	// Others compare what they remember with what this node told before this run.
	if !m.IsQuarantined() {
		err = m.AnnounceAddress()
	}
	if err := errors.Join(err, m.cfg.RecordAlive()); err != nil {
		m.cfg.Log.Warn("failed to record that this node is alive", "err", err, "hint", diskHint)
	}
}

// noteSelf has this node know of itself what it tells the others.
func (m *Membership) noteSelf() {
	r := m.cfg.Report()
	m.peers.change(m.cfg.Self.ID, func(p *peerState) { p.full, p.clients, p.oldGateways = r.StoreFull, r.Clients, r.OldGateways })
}

// try runs f in a goroutine of its own when there is a slot for it.
func try(slots chan struct{}, f func()) {
	select {
	case slots <- struct{}{}:
		go func() {
			defer func() { <-slots }()
			f()
		}()
	default:
	}
}

// callAddress sends a heartbeat to whoever is at an address, and says who that is.
func (m *Membership) callAddress(ctx context.Context, addr string) (unkai.NodeID, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	id, err := m.network.Discover(ctx, addr)
	if err == nil && id != m.cfg.Self.ID {
		h := m.brief() // where others gossip all may call, and that tells the rest
		if !m.gossiper.on.Load() {
			h = m.heartbeat()
		}
		m.sendHeartbeat(ctx, id, h)
	}
	return id, err
}

func (m *Membership) sendHeartbeat(ctx context.Context, id unkai.NodeID, h *heartbeat) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	run := m.network.BootID(id)
	a, err := m.exchange(ctx, id, h)
	if err != nil {
		return // it is not there now; its connection says so
	}
	m.peers.tell(id, h.news(run))
	if err := m.heard(id, a); errors.Is(err, datadir.ErrStaleCopy) {
		m.outdated(err)
	} else if err != nil {
		m.cfg.Log.Warn("failed to persist addresses received from another node", "node", id.String(), "err", err, "hint", diskHint)
	} else if !h.Brief && m.IsQuarantined() {
		m.leaveQuarantine(id)
	}
}

// exchange sends a heartbeat and returns that of the other node.
func (m *Membership) exchange(ctx context.Context, id unkai.NodeID, h *heartbeat) (*heartbeat, error) {
	began, sent := time.Now(), m.cfg.Clock.Monotonic()
	a, err := heartbeatMethod.CallRemote(ctx, m.cfg.RPC, id, h)
	if err != nil {
		return nil, err
	}
	m.recordClock(id, sent, a)
	m.peers.answered(id, time.Since(began))
	return a, nil
}

func (m *Membership) onHeartbeat(from unkai.NodeID, h *heartbeat) (*heartbeat, error) {
	if h.Clock != nil {
		m.cfg.Clock.RecordRequest(from, h.Clock)
	}
	if h.Epoch > 0 && m.manager.Load() == nil {
		m.caller.Store(uint64(from))
	}
	if err := m.heard(from, h); errors.Is(err, datadir.ErrStaleCopy) {
		m.outdated(err)
	} else if err != nil {
		return nil, err
	}
	a := m.brief()
	a.Brief = false
	if h.Brief || h.AddressBook == nil {
		a.AddressBook = m.book.Lookup(m.cfg.Self.ID, from)
	} else {
		a.AddressBook = m.book.NewerThan(h.AddressBook, from)
	}
	m.onlyMembers(a.AddressBook)
	return a, nil
}

// heartbeat is that of this node at this moment, with all addresses that it knows.
func (m *Membership) heartbeat() *heartbeat {
	h := m.brief()
	h.AddressBook, h.Brief = m.book.All(), false
	m.onlyMembers(h.AddressBook)
	return h
}

// brief is one that tells where this node is, and no other.
func (m *Membership) brief() *heartbeat {
	serves := m.cfg.IsServing() && !m.IsQuarantined()
	self := m.cfg.Self.ID
	own := m.peers.of(self)
	h := &heartbeat{AddressBook: m.book.Lookup(self), Brief: true, StoreFull: own.full, BootID: m.network.BootID(self), Serving: &serves, Stopping: m.ends.Load(), Clients: own.clients, OldGateways: own.oldGateways}
	h.Version, h.FeatureLevel, h.Clock = m.cfg.Version, topology.MaxFeatureLevel, m.cfg.Clock.Read()
	if top := m.Topology(); top != nil {
		h.Epoch, h.Forecasts = top.Epoch, m.forecasts.of(self)
	}
	return h
}

// onlyMembers takes those out of a book of whom nobody need know.
func (m *Membership) onlyMembers(book map[string]datadir.Address) {
	if top := m.Topology(); top != nil {
		maps.DeleteFunc(book, func(id string, _ datadir.Address) bool { return foreign(top, m.cfg.Self.ID, id) })
	}
}

// foreign reports whether an address is of a node that is no member, or not any more:
// nobody need dial it.
func foreign(top *topology.Topology, self unkai.NodeID, name string) bool {
	id, err := unkai.ParseNodeID(name)
	if err != nil || id == self {
		return err != nil
	}
	_, member := top.Node(id)
	return !member
}

// AnnounceShutdown tells all reachable members that this node ends, and waits until they know.
func (m *Membership) AnnounceShutdown(ctx context.Context) {
	m.ends.Store(true)
	var others []unkai.NodeID
	for _, id := range m.Topology().NodeIDs() {
		if id != m.cfg.Self.ID && m.network.IsAlive(id) {
			others = append(others, id)
		}
	}
	h := m.brief()
	peer.FanOut(ctx, others, peer.DefaultCallTimeout, func(ctx context.Context, id unkai.NodeID) struct{} {
		m.sendHeartbeat(ctx, id, h)
		return struct{}{}
	})
}

// releaser is a network that can be told to ask nothing more of a run of a node; 0: of none.
type releaser interface {
	MarkStopping(id unkai.NodeID, run uint64)
}

// noteReadiness notes what another node says of itself. A run that has served and does no more
// is about to end: it is asked nothing any more. Should an earlier heartbeat have come late, the
// next puts that right, and there is none after one that says that the run ends.
func (m *Membership) noteReadiness(from unkai.NodeID, h *heartbeat) {
	m.noteSaid(from, h.readiness(m.network.BootID(from)), h.StoreFull, h.Clients)
}

func (m *Membership) noteSaid(from unkai.NodeID, said readiness, full bool, clients int64) {
	ends := m.peers.heartbeat(from, said, full, clients)
	port, ok := m.network.Network.(releaser)
	switch {
	case !ok:
	case ends:
		port.MarkStopping(from, said.run)
	case m.peers.of(from).said.serves:
		port.MarkStopping(from, 0)
	}
}

// heard learns from another node's heartbeat.
func (m *Membership) heard(from unkai.NodeID, h *heartbeat) error {
	m.noteReadiness(from, h)
	m.rebirths.end(from, h.BootID)
	if top := m.Topology(); top != nil {
		if m.leader(top) == from {
			m.forecasts.note(from, h.Forecasts)
		}
		if h.Epoch > top.Epoch {
			m.NotifyNewerTopology(from)
		}
	}
	return m.book.Merge(h.AddressBook)
}
