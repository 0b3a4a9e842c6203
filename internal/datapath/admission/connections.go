package admission

import (
	"time"

	"unkai/internal/core/overload"
)

// This file limits the CPU time that an overloaded process spends on clients that it cannot serve.
//
// A rejection takes about a quarter of the CPU time of a write, and a new connection about half. A process
// that lacks CPU time would spend all of it on them, so it limits both. Any other shortage limits neither.

const (
	// A lane earns one early rejection per grantsPerRejection requests, and saves up to maxRejectionCredit.
	grantsPerRejection = 8
	maxRejectionCredit = 256
	// A paced listener accepts one connection per grantsPerAccept requests, but at least one per maxAcceptDelay.
	grantsPerAccept = 64
	maxAcceptDelay  = 100 * time.Millisecond
)

// canAffordRejection reports whether to reject a request before its client gives up. l.mu must be held.
func (l *Lane) canAffordRejection() bool {
	if !l.gate.cfg.LacksCPU() {
		return true
	}
	if l.rejectionDebt >= maxRejectionCredit*grantsPerRejection {
		return false
	}
	l.rejectionDebt += grantsPerRejection
	return true
}

// AcceptDelay implements listen.Pacer. New connections wait while the small requests of the open ones do.
func (g *Gate) AcceptDelay() time.Duration {
	l := &g.Clients
	if !g.cfg.LacksCPU() {
		return 0
	}
	now := g.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[light]
	isLong := q.tickets.Len() > overload.MinUnits/2 && q.isLongerThan(now, trafficPeriod+2*g.baseLatency(q.oldest().distance))
	// Once pacing has started, it continues for as long as requests find the lane full.
	isStillFull := now < l.pacedUntil && now-q.waitedAt <= trafficPeriod/2
	if !isLong && !isStillFull {
		return 0
	}
	l.pacedUntil = now + overloadMemory
	l.pressure.markOverloaded(now)
	grantsPerPeriod := time.Duration(q.recentTraffic(now).grants + 1)
	return min(grantsPerAccept*trafficPeriod/grantsPerPeriod, maxAcceptDelay)
}
