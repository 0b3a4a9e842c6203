package membership

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/join"
	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

const heartbeatMethod rpc.Method[*heartbeat, *heartbeat] = "hello"

// heartbeat carries a node's status, its epoch and the addresses that it knows. The response is the
// receiver's own heartbeat.
type heartbeat struct {
	Epoch       kv.Epoch                   `json:"epoch"`
	AddressBook map[string]datadir.Address `json:"book"`
	// Brief means that AddressBook holds only the sender, and that the response needs only the
	// sender and the receiver. Otherwise the response holds the addresses that AddressBook lacks.
	Brief     bool `json:"brief,omitempty"`
	StoreFull bool `json:"full,omitempty"` // its store rejects writes that need more space
	// BootID identifies the sender's process, and Serving reports whether that process serves.
	BootID  uint64 `json:"run,omitempty"`
	Serving bool   `json:"serves"`
	// Stopping means that this process will not serve again. It overrides delayed heartbeats.
	Stopping bool `json:"ends,omitempty"`
	// Forecasts are the sender's planned automatic actions, if it is the leader.
	Forecasts []api.Forecast `json:"prospects,omitempty"`
	// Version is the sender's release. FeatureLevel is the highest level it supports.
	Version      string `json:"version,omitempty"`
	FeatureLevel int    `json:"level,omitempty"`
	// Clients is the number of connected clients.
	Clients int64 `json:"clients,omitempty"`
	// OldGateways is the number of connected gateways that run an earlier release than the sender. A brief
	// heartbeat and its response omit it.
	OldGateways int           `json:"old_gateways,omitempty"`
	Clock       clock.Reading `json:"clock"`
	Faults      encodedFaults `json:"faults"`
	// Positions holds the last known position of each other node. A brief heartbeat and its response omit it.
	Positions map[kv.NodeID]history.Position `json:"positions,omitempty"`
	// Unreachable lists the first members that a serving sender cannot reach.
	Unreachable []kv.NodeID `json:"unreachable,omitempty"`
}

func (h *heartbeat) toReadiness() readiness {
	return readiness{bootID: h.BootID, serving: h.Serving, stopping: h.Stopping, epoch: h.Epoch}
}

const (
	// heartbeatInterval is the time between heartbeat rounds; see heartbeatDue.
	heartbeatInterval = time.Second
	// announceRounds is the number of heartbeat rounds between records that this node is alive.
	announceRounds = 10
)

// Heartbeater exchanges heartbeats, and passes their contents to the other parts of a Membership. A heartbeat round
// normally contacts only a few peers, which heartbeat_schedule.go selects. A full heartbeat carries all known
// addresses, and a brief one only the sender's.
//
// Heartbeats also pass on the positions of third nodes, and end a quarantine.
type Heartbeater struct {
	*env
	live     *liveness
	source   *topologySource
	addrs    *locator
	gossiper *gossiper
	admitter *join.Admitter

	forecasts   forecastCache
	contactedBy atomic.Uint64 // a member that contacted this node before it joined; the first join candidate
	stopping    atomic.Bool   // set by AnnounceShutdown
	clockSteps  atomic.Uint64 // the last seen Clock.Steps; a clock step reschedules a delayed flush_all
}

// sendHeartbeats runs heartbeat rounds until ctx ends. Heartbeats spread addresses and epochs, and
// keep connections open.
func (hb *Heartbeater) sendHeartbeats(ctx context.Context) {
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	slots := make(chan struct{}, peer.MaxConcurrent) // one for each heartbeat in flight
	diskSlot := make(chan struct{}, 1)               // held during a write to the data directory
	nonMemberSince := map[kv.NodeID]time.Time{}
	for round := 0; ; round++ {
		top := hb.source.Topology()
		others := make([]kv.NodeID, 0, len(top.Nodes))
		reachable := 0
		for _, n := range top.Nodes {
			if n.ID != hb.cfg.Self.ID {
				others = append(others, n.ID)
				if hb.network.IsAlive(n.ID) {
					reachable++
				}
			}
		}
		if isSearchDue(hb.cfg.Self.ID, reachable, len(others), round) { // the addresses on both sides may have changed
			for _, addr := range hb.addrs.addressesToSearch() {
				tryGo(slots, func() { _, _ = hb.callAddress(ctx, addr) }) // a later round retries
			}
		}
		if len(others) == 0 && hb.IsQuarantined() {
			tryGo(slots, func() { hb.leaveQuarantineIfAlone(ctx) })
		}
		hb.live.RefreshOwnStatus()
		hb.updateClock()
		hb.live.peers.pruneNonMembers(&top.View)
		hb.lag.expireReports(top.Epoch)
		if len(hb.failedWrites.list()) > 0 {
			tryGo(diskSlot, hb.failedWrites.retryAll)
		}
		if round%announceRounds == announceRounds-1 {
			tryGo(diskSlot, hb.checkWritable)         // the disk may hang
			if reachable > 0 || len(top.Nodes) == 1 { // an isolated node may have missed joins
				hb.addrs.pruneAddresses(hb.source.View(), nonMemberSince) // reload the topology to include recent joins
			}
		}
		full := sync.OnceValue(hb.fullHeartbeat)
		brief := hb.briefHeartbeat()
		hb.gossiper.publishStatus(brief)
		// A large cluster sends few heartbeats and skips the loop over all members below.
		if hb.live.isGossiping.Load() {
			for _, c := range hb.planHeartbeats(others, round, brief.needsBroadcast()) {
				h := brief
				if c.full {
					h = full()
				}
				tryGo(slots, func() { hb.sendHeartbeat(ctx, c.to, h) })
			}
			hb.surveyClocks(ctx, slots, others, round, brief)
			others = nil
		}
		for k := range others {
			i := rotatedIndex(k, len(others), round)
			id := others[i]
			switch isDue, isFull := heartbeatDue(i, len(others), round); {
			case isFull || hb.IsQuarantined():
				h := full()
				tryGo(slots, func() { hb.sendHeartbeat(ctx, id, h) })
			case isDue || hb.live.needsStatus(id, brief):
				tryGo(slots, func() { hb.sendHeartbeat(ctx, id, brief) })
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
		case <-hb.beatNow:
		}
	}
}

// checkWritable calls recordAlive, which also shows whether the data directory is writable. A node needs
// that to start, to vote and to follow the topology.
func (hb *Heartbeater) checkWritable() {
	if err := hb.recordAlive(); err != nil {
		hb.cfg.Log.Warn("failed to record that this node is alive", "err", err, "hint", diskHint)
		hb.ReportFailedWrite(taskDataDirectory, err, hb.recordAlive)
	}
}

// recordAlive writes a new timestamp to the address book, a new generation to the store, and the history.
func (hb *Heartbeater) recordAlive() error {
	var err error
	// During quarantine, peers must see the announcement from before this start.
	if !hb.IsQuarantined() {
		err = hb.addrs.AnnounceAddress()
	}
	return cmp.Or(err, hb.cfg.RecordAlive(), hb.positions.Save())
}

// RefreshOwnStatus copies Config.Report into this node's entry in the peer table.
func (l *liveness) RefreshOwnStatus() {
	r := l.cfg.Report()
	l.peers.updatePeer(l.cfg.Self.ID, func(p *peerState) {
		p.storeFull = r.StoreFull
		p.clients = r.Clients
	})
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
func (hb *Heartbeater) callAddress(ctx context.Context, addr string) (kv.NodeID, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	id, err := hb.network.Discover(ctx, addr)
	if err == nil && id != hb.cfg.Self.ID {
		h := hb.briefHeartbeat() // in a large cluster all nodes may call this address, and gossip spreads the rest
		if !hb.live.isGossiping.Load() {
			h = hb.fullHeartbeat()
		}
		hb.sendHeartbeat(ctx, id, h)
	}
	return id, err
}

// sendHeartbeat exchanges heartbeats with one node and applies the response. The response to a full
// heartbeat can end the quarantine.
func (hb *Heartbeater) sendHeartbeat(ctx context.Context, id kv.NodeID, h *heartbeat) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	bootID := hb.network.BootID(id)
	resp, err := hb.exchangeHeartbeats(ctx, id, h)
	if err != nil {
		return // the connection state already reflects the failure
	}
	hb.live.peers.recordSent(id, h.toSentStatus(bootID))
	if err := hb.applyHeartbeat(id, resp); err != nil {
		hb.cfg.Log.Warn("failed to persist addresses received from another node",
			"node", id.String(), "err", err, "hint", diskHint)
	} else if !h.Brief && hb.IsQuarantined() && canConfirmDirectory(hb.source.KnownTopology(), id, resp) {
		// The peer belongs to the cluster and knows no later state. Leave the quarantine, and fetch the
		// peer's topology if it is newer.
		hb.catchUpWith(ctx, id, resp.Epoch)
	}
}

// exchangeHeartbeats sends a heartbeat and returns the peer's. It records the peer's clock and faults.
// A flush_all also calls it, to wait until the peer has the topology that contains the flush (flush.go).
func (hb *Heartbeater) exchangeHeartbeats(ctx context.Context, id kv.NodeID, h *heartbeat) (*heartbeat, error) {
	sent := hb.cfg.Clock.Monotonic()
	resp, err := heartbeatMethod.CallRemote(ctx, hb.cfg.RPC, id, h)
	if err != nil {
		return nil, err
	}
	hb.cfg.Clock.RecordReply(id, sent, &resp.Clock)
	// A peer often finds during a flush that it cannot save the topology.
	hb.live.peers.recordFaults(id, resp.BootID, resp.Faults)
	return resp, nil
}

// onHeartbeat serves a peer's heartbeat, and responds with this node's.
func (hb *Heartbeater) onHeartbeat(from kv.NodeID, h *heartbeat) (*heartbeat, error) {
	hb.cfg.Clock.RecordRequest(from, &h.Clock)
	if h.Epoch > 0 && hb.source.votingManager.Load() == nil {
		hb.contactedBy.Store(uint64(from))
	}
	if err := hb.applyHeartbeat(from, h); err != nil {
		return nil, err
	}
	resp := hb.briefHeartbeat()
	resp.Brief = false
	if !h.Brief {
		resp.OldGateways = hb.countOldGateways()
		resp.Positions = hb.positions.ListLatest()
	}
	// A nil AddressBook comes from a flush or a query of the release, which need none of the other addresses.
	if h.Brief || h.AddressBook == nil {
		resp.AddressBook = hb.addrs.book.Lookup(hb.cfg.Self.ID, from)
	} else {
		resp.AddressBook = hb.addrs.book.NewerThan(h.AddressBook, from)
	}
	hb.addrs.removeNonMembers(resp.AddressBook)
	return resp, nil
}

func (hb *Heartbeater) fullHeartbeat() *heartbeat {
	h := hb.briefHeartbeat()
	h.AddressBook, h.Brief = hb.addrs.book.All(), false
	h.OldGateways = hb.countOldGateways()
	h.Positions = hb.positions.ListLatest()
	hb.addrs.removeNonMembers(h.AddressBook)
	return h
}

// briefHeartbeat returns this node's heartbeat with only its own address.
func (hb *Heartbeater) briefHeartbeat() *heartbeat {
	serving := hb.cfg.IsServing() && hb.source.hasCaughtUp() // Faults reports a node that falls behind later
	self := hb.cfg.Self.ID
	own := hb.live.peers.get(self)
	h := &heartbeat{
		AddressBook:  hb.addrs.book.Lookup(self),
		Brief:        true,
		StoreFull:    own.storeFull,
		BootID:       hb.network.BootID(self),
		Serving:      serving,
		Stopping:     hb.stopping.Load(),
		Clients:      own.clients,
		Version:      hb.cfg.Version,
		FeatureLevel: hb.source.offeredLevel(),
		Clock:        *hb.cfg.Clock.Read(),
		Faults:       encodeFaults(hb.live.ownFaults()),
	}
	if top := hb.source.Topology(); top != nil {
		h.Epoch = top.Epoch
		h.Forecasts = hb.forecasts.forLeader(self)
		if serving {
			h.Unreachable = hb.live.listUnreachable(top)
		}
	}
	return h
}

// AnnounceShutdown notifies all reachable members that this node is stopping, and waits for their
// responses.
func (hb *Heartbeater) AnnounceShutdown(ctx context.Context) {
	hb.stopping.Store(true)
	if !hb.IsQuarantined() && !hb.positions.IsOldCopy() {
		hb.addrs.announceSelf() // a recovery can then tell a copy from before the shutdown
	}
	others := hb.live.selectLivePeers(hb.source.Topology().NodeIDs())
	h := hb.briefHeartbeat()
	peer.FanOut(ctx, others, peer.DefaultCallTimeout, func(ctx context.Context, id kv.NodeID) struct{} {
		hb.sendHeartbeat(ctx, id, h)
		return struct{}{}
	})
}

// applyHeartbeat processes a peer's heartbeat, which may be a request or a response.
func (hb *Heartbeater) applyHeartbeat(from kv.NodeID, h *heartbeat) error {
	if hb.source.relayPositions(h.Positions) != nil {
		return nil // This node is an old copy, and is stopping
	}
	hb.live.recordHeartbeatStatus(from, h)
	hb.admitter.CancelSuperseded(from, h.BootID)
	if top := hb.source.Topology(); top != nil {
		if hb.live.leaderID(top) == from {
			hb.forecasts.set(from, h.Forecasts)
		}
		if h.Epoch > top.Epoch {
			hb.source.NotifyNewerTopology(from)
			if hb.lag.recordNewerEpoch(top.Epoch) { // this node now counts as lagging, so report that fault at once
				hb.beatNow.Notify()
			}
		}
	}
	return hb.addrs.mergeAddresses(h.AddressBook)
}

// countOldGateways counts at each call, because FinishUpgrade must see a gateway that has just connected.
func (hb *Heartbeater) countOldGateways() int {
	if hb.cfg.CountOldGateways == nil {
		return 0
	}
	return hb.cfg.CountOldGateways()
}
