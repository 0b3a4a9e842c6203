package admission

import (
	"time"

	"unkai/internal/core/overload"
)

// Clients that time out reconnect, and a connection costs about as much as a request. An overloaded
// process that accepted them all would have no time left for requests.

const (
	// A paced listener accepts one connection per grantsPerAccept requests, but at least one per maxAcceptDelay.
	grantsPerAccept = 64
	maxAcceptDelay  = 100 * time.Millisecond
	// busyMemory covers the period of a CPU quota, within which the work in flight varies widely.
	busyMemory = 120 * time.Millisecond
)

// AcceptDelay implements listen.Pacer. Once it has started, pacing lasts while the light requests of the
// open connections keep the lane busy.
func (g *Gate) AcceptDelay(isBacklogged bool) time.Duration {
	l := &g.Clients
	if !isBacklogged && l.waiting.Load() == 0 && cost(l.inFlight.Load()).units() <= l.maxUnits.Load()/2 {
		return 0
	}
	now := g.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[light]
	isStanding := q.tickets.Len() > overload.MinUnits && now-q.oldest().queuedAt >= standingWait
	isBusy := q.tickets.Len() > 0 || now < l.busyUntil
	continues := isBusy && (isBacklogged || now < q.abandonedUntil)
	if !isStanding && !continues && now >= l.queues[heavy].abandonedUntil {
		return 0
	}
	l.pressure.markOverloaded(now)
	return min(grantsPerAccept*standingWait/time.Duration(q.recentGrants()+1), maxAcceptDelay)
}
