package admission

import (
	"time"

	"unkai/internal/core/overload"
)

// This file limits the CPU time that an overloaded process spends on clients that it cannot serve.
//
// A rejection takes about a quarter of the CPU time of a write, and a new connection about half. A process
// that lacks CPU time would spend all of it on them, so it limits both. Any other shortage limits neither.
//
// To pace a listener is to delay each accept.

const (
	// A limiter earns one early rejection per grantsPerRejection requests, and saves up to maxRejectionCredit.
	// A rejection takes CPU time too, so without a limit an overloaded process would serve nothing.
	grantsPerRejection = 8
	maxRejectionCredit = 256
	// While the limiter is busy, a paced listener accepts one connection per grantsPerAccept requests,
	// but at least one per maxAcceptDelay. New connections would otherwise take the CPU time that requests
	// need.
	grantsPerAccept = 64
	maxAcceptDelay  = 100 * time.Millisecond
	// Pacing starts at a queue of this length and duration. It must start early, because new connections
	// wait for the CPU before they reach the limiter.
	pacingQueueLen  = overload.MinUnits / 8
	pacingQueueTime = 100 * time.Millisecond
)

// canAffordRejection reports whether to reject a request before its client gives up. Otherwise the request
// stays queued. Each grant lowers rejectionDebt by one. l.mu must be held.
func (l *Limiter) canAffordRejection() bool {
	if !l.gate.cfg.LacksCPU() {
		return true
	}
	if l.rejectionDebt >= maxRejectionCredit*grantsPerRejection {
		return false
	}
	l.rejectionDebt += grantsPerRejection
	return true
}

// PaceAccept implements listen.Pacer. Pacing starts when short requests queue at a process that lacks CPU time.
//
// The queue cannot also end the pacing, because successful pacing keeps it short. Pacing lasts while the
// limiter is busy or clients wait to connect. In that time, new connections wait only while the limiter is busy.
func (g *Gate) PaceAccept(areClientsWaiting bool) (delay time.Duration, isPaced bool) {
	l := &g.Clients
	lacksCPU := g.cfg.LacksCPU()
	now := g.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	isPaced = now < l.pacedUntil
	isBusy := l.shortUnits() > l.limit.Units()/2 // Up to half, requests pass without a grant
	continues := isPaced && (isBusy || areClientsWaiting)
	starts := l.hasLongQueue(light, now) || l.hasLongQueue(streaming, now)
	if lacksCPU && (starts || continues) {
		isPaced = true
		l.pacedUntil = now + overloadMemory
		l.pressure.markOverloaded(now)
	}
	if !isPaced || !isBusy {
		return 0, isPaced
	}
	grants := l.queues[light].recentTraffic(now).grants + l.queues[streaming].recentTraffic(now).grants
	grantsPerPeriod := time.Duration(grants + 1)
	return min(grantsPerAccept*trafficPeriod/grantsPerPeriod, maxAcceptDelay), true
}

// shortUnits returns the work of the short requests that run or wait. l.mu must be held.
func (l *Limiter) shortUnits() int64 {
	running := cost(l.inFlight.Load()).units() - l.heavyUnits
	waiting := l.queues[light].tickets.Len() + l.queues[streaming].tickets.Len()
	return running + int64(waiting)
}

// hasLongQueue reports whether the queue of a class is long enough to start the pacing. l.mu must be held.
func (l *Limiter) hasLongQueue(c class, now time.Duration) bool {
	q := &l.queues[c]
	if q.tickets.Len() <= pacingQueueLen {
		return false
	}
	return q.isLongerThan(now, pacingQueueTime+2*l.gate.baseLatency(q.oldest().distance))
}
