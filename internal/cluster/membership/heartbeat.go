package membership

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/clock"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

const heartbeatMethod rpc.Method[*heartbeat, *heartbeat] = "hello"

// heartbeat carries a node's status, its epoch and the addresses that it knows. The response is the
// receiver's own heartbeat.
type heartbeat struct {
	Epoch       unkai.Epoch                `json:"epoch"`
	AddressBook map[string]datadir.Address `json:"book"`
	// Brief means that AddressBook holds only the sender, and that the response needs only the
	// sender and the receiver. Otherwise the response holds the addresses that AddressBook lacks.
	Brief     bool `json:"brief,omitempty"`
	StoreFull bool `json:"full,omitempty"` // its store rejects writes that need more space
	// BootID identifies the sender's process, and Serving reports whether that process serves.
	// Earlier releases send neither.
	BootID  uint64 `json:"run,omitempty"`
	Serving *bool  `json:"serves,omitempty"`
	// Stopping means that this process will not serve again. It overrides delayed heartbeats.
	Stopping bool `json:"ends,omitempty"`
	// Forecasts are the sender's planned automatic actions, if it is the leader.
	Forecasts []api.Forecast `json:"prospects,omitempty"`
	// Version is the sender's release. FeatureLevel is the highest level it supports; 0 means the
	// first.
	Version      string `json:"version,omitempty"`
	FeatureLevel int    `json:"level,omitempty"`
	// Clients is the number of connected clients.
	Clients int64 `json:"clients,omitempty"`
	// OldGateways is the number of connected gateways that run an earlier release.
	OldGateways int `json:"old_gateways,omitempty"`
	// Clock is nil in heartbeats of earlier releases.
	Clock *clock.Reading `json:"clock,omitempty"`
	// Faults is nil in heartbeats of earlier releases.
	Faults *api.StoreFaults `json:"faults,omitempty"`
}

// toReadiness returns the sender's readiness. Earlier releases do not report it, so their connected
// process counts as serving, as it does among those releases.
func (h *heartbeat) toReadiness(connectedBootID uint64) readiness {
	if h.Serving == nil {
		return readiness{bootID: connectedBootID, serving: true, epoch: h.Epoch}
	}
	return readiness{bootID: h.BootID, serving: *h.Serving, stopping: h.Stopping, epoch: h.Epoch}
}

const (
	// heartbeatInterval is the time between heartbeat rounds; see heartbeatDue.
	heartbeatInterval = time.Second
	// announceRounds is the number of heartbeat rounds between records that this node is alive. A
	// copy of the data directory that is more recent than that may go undetected.
	announceRounds = 10
)

// sendHeartbeats runs heartbeat rounds until ctx ends. Heartbeats spread addresses and epochs, and
// keep connections open.
func (m *Membership) sendHeartbeats(ctx context.Context) {
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	slots := make(chan struct{}, peer.MaxConcurrent)
	diskSlot := make(chan struct{}, 1)
	nonMemberSince := map[unkai.NodeID]time.Time{}
	for round := 0; ; round++ {
		top := m.Topology()
		others := make([]unkai.NodeID, 0, len(top.Nodes))
		anyReachable, missing := false, len(top.Nodes) == 1 // a single node may have been meant to join another cluster
		for _, n := range top.Nodes {
			if n.ID != m.cfg.Self.ID {
				others = append(others, n.ID)
				alive := m.network.IsAlive(n.ID)
				anyReachable, missing = anyReachable || alive, missing || !alive
			}
		}
		if missing && round%4 == 0 { // the addresses on both sides may have changed
			for _, addr := range m.addressesToProbe() {
				tryGo(slots, func() { _, _ = m.callAddress(ctx, addr) }) // a later round retries
			}
		}
		m.refreshOwnStatus()
		m.updateClock()
		m.peers.pruneNonMembers(top)
		if round%announceRounds == announceRounds-1 {
			tryGo(diskSlot, m.recordAlive)           // the disk may hang
			if anyReachable || len(top.Nodes) == 1 { // an isolated node may have missed joins
				m.pruneAddresses(m.Topology(), nonMemberSince) // reload the topology to include recent joins
			}
		}
		full, brief := sync.OnceValue(m.fullHeartbeat), m.briefHeartbeat()
		m.gossiper.publishStatus(brief)
		// A large cluster sends few heartbeats and skips the loop over all members below.
		if m.gossiper.active.Load() {
			for _, c := range m.planHeartbeats(others, round, brief.concernsAllPeers()) {
				h := brief
				if c.full {
					h = full()
				}
				tryGo(slots, func() { m.sendHeartbeat(ctx, c.to, h) })
			}
			m.surveyClocks(ctx, slots, others, round, brief)
			others = nil
		}
		for k := range others {
			i := rotatedIndex(k, len(others), round)
			id := others[i]
			switch isDue, isFull := heartbeatDue(i, len(others), round); {
			case isFull || m.IsQuarantined():
				h := full()
				tryGo(slots, func() { m.sendHeartbeat(ctx, id, h) })
			case isDue || m.needsStatus(id, brief):
				tryGo(slots, func() { m.sendHeartbeat(ctx, id, brief) })
			}
		}
		select {
		case <-ctx.Done():
			// Wait for the heartbeats in flight.
			diskSlot <- struct{}{}
			for range peer.MaxConcurrent {
				slots <- struct{}{}
			}
			return
		case <-tick.C:
		}
	}
}

// recordAlive writes a new timestamp to the address book and a marker to the store, so that an
// older copy of either can be detected.
func (m *Membership) recordAlive() {
	var err error
	// During quarantine, peers must see the announcement from before this start.
	if !m.IsQuarantined() {
		err = m.AnnounceAddress()
	}
	if err := errors.Join(err, m.cfg.RecordAlive()); err != nil {
		m.cfg.Log.Warn("failed to record that this node is alive", "err", err, "hint", diskHint)
	}
}

// refreshOwnStatus copies Config.Report into this node's entry in the peer table.
func (m *Membership) refreshOwnStatus() {
	r := m.cfg.Report()
	m.peers.updatePeer(m.cfg.Self.ID, func(p *peerState) { p.storeFull, p.clients, p.oldGateways = r.StoreFull, r.Clients, r.OldGateways })
}

// tryGo runs f in a new goroutine if a slot is free, and otherwise drops it.
func tryGo(slots chan struct{}, f func()) {
	select {
	case slots <- struct{}{}:
		go func() {
			defer func() { <-slots }()
			f()
		}()
	default:
	}
}

// callAddress sends a heartbeat to the node at addr and returns its ID.
func (m *Membership) callAddress(ctx context.Context, addr string) (unkai.NodeID, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	id, err := m.network.Discover(ctx, addr)
	if err == nil && id != m.cfg.Self.ID {
		h := m.briefHeartbeat() // in a large cluster all nodes may call this address, and gossip spreads the rest
		if !m.gossiper.active.Load() {
			h = m.fullHeartbeat()
		}
		m.sendHeartbeat(ctx, id, h)
	}
	return id, err
}

func (m *Membership) sendHeartbeat(ctx context.Context, id unkai.NodeID, h *heartbeat) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	bootID := m.network.BootID(id)
	resp, err := m.exchangeHeartbeats(ctx, id, h)
	if err != nil {
		return // the connection state already reflects the failure
	}
	m.peers.recordSent(id, h.toSentStatus(bootID))
	if err := m.applyHeartbeat(id, resp); errors.Is(err, datadir.ErrStaleCopy) {
		m.onStaleDirectory(err)
	} else if err != nil {
		m.cfg.Log.Warn("failed to persist addresses received from another node", "node", id.String(), "err", err, "hint", diskHint)
	} else if !h.Brief && m.IsQuarantined() {
		m.catchUpWith(ctx, id, resp.Epoch)
	}
	if resp.Faults == nil && !h.Stopping {
		m.fetchLegacyFaults(ctx, id, resp.BootID)
	}
}

// exchangeHeartbeats sends a heartbeat and returns the peer's. It measures the peer's clock.
func (m *Membership) exchangeHeartbeats(ctx context.Context, id unkai.NodeID, h *heartbeat) (*heartbeat, error) {
	sent := m.cfg.Clock.Monotonic()
	resp, err := heartbeatMethod.CallRemote(ctx, m.cfg.RPC, id, h)
	if err != nil {
		return nil, err
	}
	m.recordClock(id, sent, resp)
	return resp, nil
}

func (m *Membership) onHeartbeat(from unkai.NodeID, h *heartbeat) (*heartbeat, error) {
	if h.Clock != nil {
		m.cfg.Clock.RecordRequest(from, h.Clock)
	}
	if h.Epoch > 0 && m.manager.Load() == nil {
		m.contactedBy.Store(uint64(from))
	}
	if err := m.applyHeartbeat(from, h); errors.Is(err, datadir.ErrStaleCopy) {
		m.onStaleDirectory(err)
	} else if err != nil {
		return nil, err
	}
	resp := m.briefHeartbeat()
	resp.Brief = false
	if h.Brief || h.AddressBook == nil {
		resp.AddressBook = m.book.Lookup(m.cfg.Self.ID, from)
	} else {
		resp.AddressBook = m.book.NewerThan(h.AddressBook, from)
	}
	m.removeNonMembers(resp.AddressBook)
	return resp, nil
}

func (m *Membership) fullHeartbeat() *heartbeat {
	h := m.briefHeartbeat()
	h.AddressBook, h.Brief = m.book.All(), false
	m.removeNonMembers(h.AddressBook)
	return h
}

// briefHeartbeat returns this node's heartbeat with only its own address.
func (m *Membership) briefHeartbeat() *heartbeat {
	serving := m.cfg.IsServing() && m.MayServe()
	self := m.cfg.Self.ID
	own := m.peers.get(self)
	h := &heartbeat{AddressBook: m.book.Lookup(self), Brief: true, StoreFull: own.storeFull, BootID: m.network.BootID(self), Serving: &serving, Stopping: m.stopping.Load(), Clients: own.clients, OldGateways: own.oldGateways}
	h.Version, h.FeatureLevel, h.Clock = m.cfg.Version, topology.MaxFeatureLevel, m.cfg.Clock.Read()
	h.Faults = new(m.ownFaults())
	if top := m.Topology(); top != nil {
		h.Epoch, h.Forecasts = top.Epoch, m.forecasts.forLeader(self)
	}
	return h
}

func (m *Membership) removeNonMembers(book map[string]datadir.Address) {
	if top := m.Topology(); top != nil {
		maps.DeleteFunc(book, func(id string, _ datadir.Address) bool { return isNonMember(top, m.cfg.Self.ID, id) })
	}
}

// isNonMember reports whether an address book key is invalid, or names another node that is not in
// top.
func isNonMember(top *topology.Topology, self unkai.NodeID, idText string) bool {
	id, err := unkai.ParseNodeID(idText)
	if err != nil || id == self {
		return err != nil
	}
	_, member := top.Node(id)
	return !member
}

// AnnounceShutdown notifies all reachable members that this node is stopping, and waits for their
// responses.
func (m *Membership) AnnounceShutdown(ctx context.Context) {
	m.stopping.Store(true)
	if !m.IsQuarantined() && !m.book.IsStaleCopy() {
		m.announceSelf() // any copy from before the shutdown is now detectably older
	}
	others := m.selectLivePeers(m.Topology().NodeIDs())
	h := m.briefHeartbeat()
	peer.FanOut(ctx, others, peer.DefaultCallTimeout, func(ctx context.Context, id unkai.NodeID) struct{} {
		m.sendHeartbeat(ctx, id, h)
		return struct{}{}
	})
}

// stopMarker is a network that can stop sending requests to a process. Boot ID 0 clears the mark.
type stopMarker interface {
	MarkStopping(id unkai.NodeID, bootID uint64)
}

// recordHeartbeatStatus records a peer's status. A process that stops serving is about to exit, so
// it receives no more requests. If a delayed heartbeat causes that by mistake, the next one clears
// the mark, unless the process has reported Stopping.
func (m *Membership) recordHeartbeatStatus(from unkai.NodeID, h *heartbeat) {
	if h.Faults != nil {
		m.peers.recordFaults(from, h.BootID, *h.Faults)
	}
	m.recordPeerStatus(from, h.toReadiness(m.network.BootID(from)), h.StoreFull, h.Clients)
}

func (m *Membership) recordPeerStatus(from unkai.NodeID, status readiness, full bool, clients int64) {
	stopping := m.peers.recordStatus(from, status, full, clients)
	marker, ok := m.network.Network.(stopMarker)
	switch {
	case !ok:
	case stopping:
		marker.MarkStopping(from, status.bootID)
	case m.peers.get(from).readiness.serving:
		marker.MarkStopping(from, 0)
	}
}

// applyHeartbeat processes a peer's heartbeat, which may be a request or a response.
func (m *Membership) applyHeartbeat(from unkai.NodeID, h *heartbeat) error {
	m.recordHeartbeatStatus(from, h)
	m.rejoins.cancelSuperseded(from, h.BootID)
	if top := m.Topology(); top != nil {
		if m.leaderID(top) == from {
			m.forecasts.set(from, h.Forecasts)
		}
		if h.Epoch > top.Epoch {
			m.NotifyNewerTopology(from)
		}
	}
	return m.book.Merge(h.AddressBook)
}
