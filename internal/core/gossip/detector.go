package gossip

import (
	"slices"

	"unkai/internal/core/wire"
)

// This file holds the timed part of the protocol. A member pings its successors on the ring, and accuses
// one that is missing. The accusations of two members make it a suspect, which is declared dead unless it
// refutes them in time. Step also broadcasts the changed entries of the member table. gossip.go holds the
// intervals, which are in milliseconds, and handles incoming messages.
//
// A member has Version 0 until its first entry arrives. Such a neighbour is pinged, but never accused.
//
// The timeouts are multiplied by a timeout factor, which is normally 1. It is maxTimeoutFactor where a silence proves
// little: after this process has stalled, while nearly all neighbours are missing, or for a neighbour that has made no
// direct contact since its start or its last refutation (hadContact).

// Step does the work that is due and returns the messages to send. Call it again at NextStepAt.
func (g *Gossip) Step(now int64) []Message {
	if g.nextStepAt > 0 && now-g.nextStepAt > maxStepDelay {
		// This process stalled, so the silence of others proves nothing.
		g.timeoutFactor = maxTimeoutFactor
		for _, m := range g.members {
			m.resetTimeouts(now)
			m.suspectedAt = now
		}
	}
	if g.targetsStale {
		g.chooseNeighbours(now)
	}
	var out []Message
	if now >= g.nextPingAt {
		if g.nextPingAt > 0 && now-g.nextPingAt <= maxStepDelay {
			g.timeoutFactor = max(1, g.timeoutFactor/2)
		}
		g.nextPingAt = now + pingInterval
		for _, m := range g.monitored {
			out = append(out, g.buildPing(m, now))
		}
	}
	for _, m := range g.monitored {
		if m.disconnectedAt > 0 && now-m.lastPingAt >= reconnectInterval {
			out = append(out, g.buildPing(m, now))
		}
	}
	out = g.detectFailures(now, out)
	out = g.broadcastUpdates(now, out)
	if now >= g.nextDeadPingAt {
		g.nextDeadPingAt = now + deadPingInterval
		if m := g.pickRandom(func(m *member) bool { return m.State == Dead }); m != nil {
			out = append(out, g.buildPing(m, now))
		}
	}
	g.nextStepAt = g.NextStepAt(now)
	return out
}

// NextStepAt returns the time at which Step next has work to do.
func (g *Gossip) NextStepAt(now int64) int64 {
	next := g.nextPingAt
	if len(g.updates) > 0 {
		next = min(next, max(g.nextBroadcastAt, now))
	}
	for _, m := range g.monitored {
		if m.disconnectedAt > 0 {
			next = min(next, m.lastPingAt+reconnectInterval)
		}
	}
	return max(next, now+1)
}

// chooseNeighbours selects the ring successors to monitor. It skips dead members.
func (g *Gossip) chooseNeighbours(now int64) {
	prev := g.monitored
	g.monitored, g.targetsStale = nil, false
	for living, i := 0, 0; i < len(g.ring) && living < numMonitored && len(g.monitored) < maxMonitored; i++ {
		m := g.ring[i]
		if m.State == Dead {
			continue
		}
		if m.Version > 0 {
			living++
		}
		if !slices.Contains(prev, m) {
			m.resetTimeouts(now)
			m.divergedAt = 0
		}
		g.monitored = append(g.monitored, m)
	}
	g.chooseTargets()
}

// chooseTargets selects the recipients of broadcasts by consistent hashing. They differ for each
// member, and most stay the same when a node joins.
func (g *Gossip) chooseTargets() {
	g.targets = slices.Clone(g.monitored)
	for i := range uint64(numExtraTargets) {
		from := wire.Mix64(uint64(g.cfg.Self) + i)
		var next *member
		for _, m := range g.ring {
			// The unsigned differences wrap around, so next becomes the first member at or after from.
			if m.State != Dead && (next == nil || m.hash-from < next.hash-from) {
				next = m
			}
		}
		if next != nil && !slices.Contains(g.targets, next) {
			g.targets = append(g.targets, next)
		}
	}
}

// buildPing returns a ping for m. It includes m's entry unless that is Alive, so that m can refute
// it. If the two tables have differed for long enough, the ping starts a full sync.
func (g *Gossip) buildPing(m *member, now int64) Message {
	m.lastPingAt = now
	req := message{epoch: g.epoch, digest: g.digest, entries: []Entry{g.self.Entry}}
	if g.needsFullSync(m, now) {
		req.fullSync = true
		m.divergedAt = 0
		g.fullSyncs++
		for _, o := range g.ring {
			if o.Version > 0 && len(req.entries) < maxEntries {
				req.entries = append(req.entries, o.Entry)
			}
		}
	} else if m.State != Alive {
		req.entries = append(req.entries, m.Entry)
	}
	return Message{m.ID, req.encode()}
}

// needsFullSync reports whether m is connected and its table differs from the local one in a way that
// pending updates will not correct.
func (g *Gossip) needsFullSync(m *member, now int64) bool {
	if m.disconnectedAt != 0 || m.divergedAt <= 0 {
		return false
	}
	if g.fullSyncs < eagerFullSyncs {
		return true
	}
	return len(g.updates) == 0 && now-m.divergedAt >= fullSyncDelay
}

// detectFailures accuses missing neighbours and declares suspects dead if they have not refuted in
// time. It appends the resulting pings to out.
func (g *Gossip) detectFailures(now int64, out []Message) []Message {
	known, missing := 0, 0
	for _, m := range g.monitored {
		if m.Version > 0 {
			known++
			if m.isMissing(now, 1) {
				missing++
			}
		}
	}
	timeoutFactor := g.timeoutFactor
	if 4*missing > 3*known { // this member is probably the partitioned one
		timeoutFactor = maxTimeoutFactor
	}
	for _, m := range g.monitored {
		factor := timeoutFactor
		if !m.hadContact {
			factor = maxTimeoutFactor
		}
		isReported := m.State >= Suspect || (m.State == Accused && m.Accuser == g.cfg.Self)
		if m.Version == 0 || isReported || !m.isMissing(now, factor) {
			continue
		}
		e := m.Entry
		e.State, e.Accuser = Accused, g.cfg.Self
		g.mergeEntry(e, now)
		out = append(out, g.buildPing(m, now)) // notify the accused member first
	}
	for _, m := range slices.Clone(g.updates) {
		if m.State == Suspect && now-m.suspectedAt >= refuteTimeout*timeoutFactor {
			e := m.Entry
			e.State = Dead
			g.mergeEntry(e, now)
		}
	}
	return out
}

func (m *member) isMissing(now, timeoutFactor int64) bool {
	isSilent := now-m.lastSeenAt >= silenceTimeout*timeoutFactor
	isDisconnected := m.disconnectedAt > 0 && now-m.disconnectedAt >= disconnectTimeout*timeoutFactor
	return isSilent || isDisconnected
}

// broadcastUpdates appends a message with the pending updates for each target, if a broadcast is
// due.
func (g *Gossip) broadcastUpdates(now int64, out []Message) []Message {
	if len(g.updates) == 0 || now < g.nextBroadcastAt {
		return out
	}
	g.nextBroadcastAt = now + broadcastInterval
	g.lastBroadcastAt = now
	slices.SortStableFunc(g.updates, func(a, b *member) int { return b.sendsLeft - a.sendsLeft }) // least sent first
	req := message{epoch: g.epoch, digest: g.digest, entries: []Entry{g.self.Entry}}
	size := headerSize + g.self.maxEncodedSize()
	for _, m := range g.updates {
		size += m.maxEncodedSize()
		if size > maxBroadcastSize {
			break
		}
		if m != g.self {
			req.entries = append(req.entries, m.Entry)
		}
		m.sendsLeft--
		if m.sendsLeft > 0 && m.State != Alive {
			g.nextBroadcastAt = now + urgentInterval
		}
	}
	body := req.encode()
	for _, m := range g.targets {
		out = append(out, Message{m.ID, body})
	}
	g.updates = slices.DeleteFunc(g.updates, func(m *member) bool {
		if m.sendsLeft > 0 || m.State == Suspect { // a suspect stays queued until it refutes or dies
			return false
		}
		m.queued = false
		return true
	})
	return out
}

// pickRandom returns the first matching member from a random ring position on, or nil.
func (g *Gossip) pickRandom(matches func(*member) bool) *member {
	if len(g.ring) == 0 {
		return nil
	}
	from := int(g.cfg.Rand() % uint64(len(g.ring)))
	for i := range g.ring {
		if m := g.ring[(from+i)%len(g.ring)]; matches(m) {
			return m
		}
	}
	return nil
}
