package membership

import (
	"context"
	"time"

	"unkai/internal/cluster/clock"
	"unkai/internal/core/kv"
)

// Heartbeats also keep the cluster time: each response carries a reading of the sender's clocks, which this
// file passes to package clock.

const (
	// surveyRounds is the number of heartbeat rounds in which a node of a large cluster measures the clocks of all
	// members, when it has to.
	surveyRounds = 16
)

// The first measurement of a survey must outlast the last heartbeat round.
const _ = uint64(clock.SampleLifetime*time.Millisecond - surveyRounds*heartbeatInterval)

// updateClock passes the members to the clock, and reschedules a delayed flush if the time has stepped.
func (hb *Heartbeater) updateClock() {
	mgr := hb.source.votingManager.Load()
	hb.cfg.Clock.SetMembers(hb.cfg.Self.ID, mgr.Topology().NodeIDs())
	if steps := hb.cfg.Clock.Steps(); hb.clockSteps.Swap(steps) != steps {
		mgr.RescheduleFlush()
	}
}

// surveyClocks sends heartbeats to this heartbeat round's part of a large cluster if the clock needs a majority. A
// node of a large cluster normally measures only its few gossip peers, but a majority of all clocks must agree to
// verify the time. slots limits the heartbeats in flight, and one that finds no free slot is dropped.
func (hb *Heartbeater) surveyClocks(
	ctx context.Context, slots chan struct{}, others []kv.NodeID, round int, h *heartbeat,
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
