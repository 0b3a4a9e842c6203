package membership

import (
	"context"
	"time"

	"unkai"
	"unkai/internal/cluster/clock"
)

// Heartbeats also keep the cluster time: each response carries a reading of the sender's clocks, which this
// file passes to package clock.

const (
	// announcementAge is the maximum age, in milliseconds, of the timestamp with which a serving node last
	// announced its address.
	announcementAge = 3 * announceRounds * 1000
	// surveyRounds is the number of heartbeat rounds in which a node of a large cluster measures the clocks of all
	// members, when it has to.
	surveyRounds = 16
)

// The first measurement of a survey must outlast the last heartbeat round.
const _ = uint64(clock.SampleLifetime*time.Millisecond - surveyRounds*heartbeatInterval)

// recordClock measures a node's clock from its reply to a heartbeat that was sent at a monotonic time.
func (hb *Heartbeater) recordClock(id unkai.NodeID, sent int64, reply *heartbeat) {
	if reply.Clock != nil {
		hb.cfg.Clock.RecordReply(id, sent, reply.Clock)
		return
	}
	// Releases 0.2.0 and earlier send no reading, but timestamp their address. The timestamp is stale while
	// the node does not serve, and is only a counter after its clock was set back.
	ownAddr, ok := reply.AddressBook[id.String()]
	if !ok { // the reply omits addresses that this node already has
		ownAddr = hb.addrs.book.Lookup(id)[id.String()]
	}
	if reply.toReadiness(0).serving && ownAddr.AnnouncedAt != 0 && ownAddr.AnnouncedAt != ownAddr.PrevAnnouncedAt+1 {
		hb.cfg.Clock.RecordTimestamp(id, sent, ownAddr.AnnouncedAt, announcementAge)
	}
}

// updateClock passes the members to the clock, and reschedules a delayed flush if the time has stepped.
func (hb *Heartbeater) updateClock() {
	mgr := hb.source.manager.Load()
	hb.cfg.Clock.SetMembers(hb.cfg.Self.ID, mgr.Topology().NodeIDs())
	if steps := hb.cfg.Clock.Steps(); hb.clockSteps.Swap(steps) != steps {
		mgr.RescheduleFlush()
	}
}

// surveyClocks sends heartbeats to this heartbeat round's part of a large cluster if the clock needs a majority. A
// node of a large cluster normally measures only its few gossip peers, but a majority of all clocks must agree to
// verify the time. slots limits the heartbeats in flight, and one that finds no free slot is dropped.
func (hb *Heartbeater) surveyClocks(
	ctx context.Context, slots chan struct{}, others []unkai.NodeID, round int, h *heartbeat,
) {
	if !hb.cfg.Clock.NeedsMajority() {
		return
	}
	for i := round % surveyRounds; i < len(others); i += surveyRounds {
		if id := others[i]; hb.live.IsReachable(id) {
			tryGo(slots, func() { hb.sendHeartbeat(ctx, id, h) })
		}
	}
}
