// Package gossip implements SWIM-style failure detection for large clusters, at a rate of pings per member that
// does not grow with the cluster. Each member pings a few ring neighbours and gossips only changes. The package
// is a pure state machine: the caller supplies the time, in milliseconds, and randomness. See
// docs/decisions/failure-detection.md.
//
// Each member holds a table with one Entry per member. An update is a changed entry, which the member broadcasts to
// its targets. A member monitors its next few successors on the [Ring], which are its neighbours, by pinging them.
// It accuses a neighbour that is missing. A member refutes an accusation by publishing its entry with a higher
// version. In a full sync, two members exchange their whole tables.
//
// [State] lists the states of a member, and detector.go explains how it becomes a suspect and then dead.
package gossip

import (
	"maps"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// The parameters of the protocol. Times are in milliseconds.
const (
	// Each member monitors numMonitored live neighbours. It also monitors neighbours whose state is
	// still unknown, up to maxMonitored in total.
	// A suspicion needs two accusers, so four monitors still detect a failure if two of them are down too.
	numMonitored = 4
	maxMonitored = 8

	pingInterval      = 1000 // between pings to a neighbour
	reconnectInterval = 250  // between pings to a disconnected neighbour
	// A neighbour is missing after silenceTimeout without a message, or disconnectTimeout without a
	// connection.
	// The silence spans several pings, so that one lost ping causes no accusation.
	silenceTimeout    = 3 * pingInterval
	disconnectTimeout = 1000
	refuteTimeout     = 1000 // a suspect that does not refute in time is declared dead

	// Timeouts are multiplied by maxTimeoutFactor if this member's own step is more than
	// maxStepDelay late, if nearly all its neighbours are missing, or if the missing one has made no direct contact
	// since its start or its last refutation.
	// maxStepDelay is below disconnectTimeout and refuteTimeout, so a shorter stall cannot use up either.
	maxTimeoutFactor = 8
	maxStepDelay     = 500
	_                = uint64(min(disconnectTimeout, refuteTimeout) - maxStepDelay - 1)

	// numExtraTargets is the number of members that receive updates in addition to the monitored
	// ones. The targets are stable, so few connections are needed.
	numExtraTargets = 6

	// Accusations and refutations are broadcast every urgentInterval, and other updates every
	// broadcastInterval. Each update is sent broadcastRepeats times.
	urgentInterval    = 100
	broadcastInterval = 1000
	broadcastRepeats  = 2
	maxBroadcastSize  = 16_000 // bytes; the updates that do not fit wait for a later broadcast

	// fullSyncDelay is how long two tables may differ, with no update pending, before a full sync.
	// The delay lets broadcasts, which are smaller, remove the difference first.
	fullSyncDelay = 5000
	// eagerFullSyncs is the number of initial full syncs that skip the delay. One is not enough,
	// because the first peer may also have just started.
	eagerFullSyncs = 3
	// maxEarlyEntries bounds the memory of Gossip.early. The entries of further unknown nodes are dropped.
	maxEarlyEntries = 256
	// deadPingInterval is the time between pings to a random dead member. After a network
	// partition, each side considers the other dead.
	deadPingInterval = 2000
)

// Message is a request for the caller to send. The caller passes the outcome to HandleResponse,
// HandleRejection or HandleFailure.
type Message struct {
	To   kv.NodeID
	Body []byte
}

// Config identifies the local member.
type Config struct {
	Self   kv.NodeID
	BootID uint64 // identifies this process
	// InitialVersion should exceed the versions that earlier processes used. A timestamp works
	// well.
	InitialVersion uint64
	Rand           func() uint64
}

// Gossip is one member's protocol state. It is not safe for concurrent use.
type Gossip struct {
	cfg       Config
	epoch     kv.Epoch // of the topology that lists the members
	self      *member
	ring      []*member             // the other members, starting with this one's successor
	members   map[kv.NodeID]*member // includes self
	digest    uint64                // XOR of the digests of all entries
	updates   []*member             // those with broadcasts left, and the suspects
	early     map[kv.NodeID]Entry   // entries of nodes that may be members in a newer topology
	changed   []*member             // since the last DrainChanges
	newerPeer kv.NodeID             // see PopNewerPeer

	fullSyncs int // number of full syncs that this member has started

	monitored       []*member
	targets         []*member // the monitored members and the extra targets
	targetsStale    bool      // monitored and targets must be chosen again
	nextStepAt      int64
	nextPingAt      int64
	nextBroadcastAt int64
	lastBroadcastAt int64
	nextDeadPingAt  int64
	timeoutFactor   int64 // from 1 to maxTimeoutFactor; halves with each timely set of pings
}

// member is a row of the member table: the gossiped entry plus local bookkeeping. Its Version is 0 until
// an entry has arrived.
type member struct {
	Entry
	hash        uint64 // of its ID
	queued      bool   // it is in Gossip.updates
	changed     bool   // it is in Gossip.changed
	sendsLeft   int    // remaining broadcasts of its entry
	suspectedAt int64  // when refuteTimeout started; valid in state Suspect

	lastSeenAt     int64 // last sign of life, or the start of monitoring
	disconnectedAt int64 // 0 while connected
	lastPingAt     int64
	hadContact     bool  // its current process has sent a message directly to this member
	divergedAt     int64 // when its table began to differ from the local one; 0 if they match
}

// resetTimeouts restarts the timeouts after which m counts as missing.
func (m *member) resetTimeouts(now int64) {
	m.lastSeenAt = now
	m.disconnectedAt = 0
}

// New returns a Gossip that knows no other members.
func New(cfg Config) *Gossip {
	g := &Gossip{cfg: cfg, timeoutFactor: 1, members: map[kv.NodeID]*member{}, early: map[kv.NodeID]Entry{}}
	g.self = &member{ID: cfg.Self, BootID: cfg.BootID, Version: max(cfg.InitialVersion, 1)}
	g.members[cfg.Self] = g.self
	g.digest = g.self.digest()
	return g
}

// SetMembers sets the members to those of the topology with the given epoch.
func (g *Gossip) SetMembers(now int64, ring Ring, epoch kv.Epoch) {
	g.epoch, g.targetsStale = epoch, true
	members := make(map[kv.NodeID]*member, len(ring)+1)
	members[g.cfg.Self] = g.self
	all, at := make([]*member, 0, len(ring)), 0
	for _, n := range ring {
		m := g.members[n.ID]
		if m == nil {
			m = &member{ID: n.ID, hash: wire.Mix64(uint64(n.ID))}
		}
		members[n.ID] = m
		if m == g.self {
			at = len(all)
			continue
		}
		all = append(all, m)
	}
	g.ring = append(slices.Clone(all[at:]), all[:at]...)
	g.members = members
	g.updates = slices.DeleteFunc(g.updates, func(m *member) bool { return members[m.ID] != m })
	g.changed = slices.DeleteFunc(g.changed, func(m *member) bool { return members[m.ID] != m })
	g.digest = 0
	for _, m := range members {
		g.digest ^= m.digest()
	}
	for _, id := range slices.Sorted(maps.Keys(g.early)) {
		g.mergeEntry(g.early[id], now)
	}
	clear(g.early)
}

// SetStatus publishes this member's status if it has changed significantly.
func (g *Gossip) SetStatus(status Status) {
	if status.needsBroadcast(g.self.Status) {
		g.publishStatus(status, g.self.Version+1)
	}
}

func (g *Gossip) publishStatus(status Status, version uint64) {
	g.setEntry(g.self, Entry{ID: g.cfg.Self, BootID: g.cfg.BootID, Version: version, Status: status}, 0)
}

// setEntry replaces a member's entry and queues it for broadcast.
func (g *Gossip) setEntry(m *member, e Entry, now int64) {
	prev := m.Entry
	g.digest ^= m.digest() ^ e.digest()
	m.Entry = e
	if m != g.self && !m.changed {
		m.changed = true
		g.changed = append(g.changed, m)
	}
	g.targetsStale = g.targetsStale || prev.Version == 0 || (prev.State == Dead) != (e.State == Dead)
	if e.State == Suspect {
		m.suspectedAt = now
	}
	if e.Version != prev.Version { // only a live member increments its version
		m.resetTimeouts(now)
		// A member that refuted an accusation may be unreachable only from here, so give it the
		// longer timeout until it makes direct contact.
		m.hadContact = m.hadContact && e.BootID == prev.BootID && prev.State == Alive
	}
	if !m.queued {
		m.queued = true
		g.updates = append(g.updates, m)
	}
	m.sendsLeft = broadcastRepeats
	if e.State != Alive || prev.State != Alive {
		g.expediteBroadcast()
	}
}

func (g *Gossip) expediteBroadcast() {
	g.nextBroadcastAt = min(g.nextBroadcastAt, g.lastBroadcastAt+urgentInterval)
}

// mergeEntry merges e into the table. It refutes an entry that contradicts this member's own.
func (g *Gossip) mergeEntry(e Entry, now int64) {
	m := g.members[e.ID]
	if m == nil { // not a member in the local topology, or not yet
		if known, ok := g.early[e.ID]; ok || len(g.early) < maxEarlyEntries {
			g.early[e.ID] = known.mergedWith(e)
		}
		return
	}
	if m == g.self {
		contradicts := e.BootID != m.BootID || e.State != Alive
		needsRefutation := e.Version > m.Version || (e.Version == m.Version && contradicts)
		if needsRefutation && e.Version < maxVersion {
			g.publishStatus(m.Status, e.Version+1) // refute the entry with a higher version
			g.expediteBroadcast()
		}
		return
	}
	if next := m.mergedWith(e); next != m.Entry {
		g.setEntry(m, next, now)
	}
}

// HasChanges reports whether DrainChanges would return any entries.
func (g *Gossip) HasChanges() bool { return len(g.changed) > 0 }

// DrainChanges returns the entries of other members that have changed since the last call.
func (g *Gossip) DrainChanges() (out []Entry) {
	for _, m := range g.changed {
		m.changed = false
		out = append(out, m.Entry)
	}
	g.changed = nil
	return out
}

// Targets returns the members to which this member regularly sends messages.
func (g *Gossip) Targets() []kv.NodeID {
	out := make([]kv.NodeID, len(g.targets))
	for i, m := range g.targets {
		out[i] = m.ID
	}
	return out
}

// PopNewerPeer returns a member that has reported a newer epoch since the last call, or 0.
func (g *Gossip) PopNewerPeer() kv.NodeID {
	id := g.newerPeer
	g.newerPeer = 0
	return id
}

// HandleRequest processes a request and returns the response. The response corrects the sender's
// outdated entries. In a full sync it also holds the entries that the sender lacks.
func (g *Gossip) HandleRequest(now int64, from kv.NodeID, body []byte) ([]byte, error) {
	req, err := decodeMessage(from, body)
	if err != nil {
		return nil, err
	}
	m := g.mergeMessage(now, from, &req)
	resp := message{epoch: g.epoch, digest: g.digest, entries: []Entry{g.self.Entry}}
	if m == nil {
		return resp.encode(), nil
	}
	received := make(map[kv.NodeID]bool, len(req.entries))
	for _, e := range req.entries {
		received[e.ID] = true
		if known := g.members[e.ID]; known != nil && known != g.self && known.Entry != e {
			resp.entries = append(resp.entries, known.Entry)
		}
	}
	if req.fullSync {
		for _, known := range g.ring {
			if known.Version > 0 && !received[known.ID] {
				resp.entries = append(resp.entries, known.Entry)
			}
		}
	}
	return resp.encode(), nil
}

// HandleResponse processes the response to a Message.
func (g *Gossip) HandleResponse(now int64, from kv.NodeID, body []byte) error {
	resp, err := decodeMessage(from, body)
	if err == nil {
		g.mergeMessage(now, from, &resp)
	}
	return err
}

// HandleFailure records that a Message got no response. lost is true if there was no connection. A
// timeout needs no action, because silenceTimeout covers it.
func (g *Gossip) HandleFailure(now int64, to kv.NodeID, lost bool) {
	if m := g.members[to]; m != nil && lost && m.disconnectedAt == 0 {
		m.disconnectedAt = now
	}
}

// HandleRejection records that a node rejected a Message because it is starting or stopping. A
// rejection is a sign of life.
func (g *Gossip) HandleRejection(now int64, from kv.NodeID) {
	if m := g.members[from]; m != nil {
		m.resetTimeouts(now)
	}
}

// mergeMessage merges a message's entries and returns the sender. It ignores the message and
// returns nil if the sender is not another member.
func (g *Gossip) mergeMessage(now int64, from kv.NodeID, msg *message) *member {
	m := g.members[from]
	if m == nil || m == g.self {
		return nil
	}
	for _, e := range msg.entries {
		g.mergeEntry(e, now)
	}
	m.resetTimeouts(now)
	m.hadContact = m.BootID == msg.entries[0].BootID // decodeMessage ensures that the sender's entry is first
	if msg.epoch > g.epoch {
		g.newerPeer = from
	}
	switch {
	case msg.digest == g.digest || msg.fullSync: // the response to a full sync supplies what the sender lacks
		m.divergedAt = 0
	case m.divergedAt == 0:
		m.divergedAt = now
	}
	return m
}
