package admission

import (
	"container/list"
	"time"

	"unkai"
)

// class selects a queue.
type class int

const (
	light class = iota // A few small operations
	heavy              // A pipeline, a multi-get or a very large value
	bulk               // Pipelined large writes, while the process also serves small requests
	numClasses
)

// ticket is a request for admission.
type ticket struct {
	class       class
	ops         []unkai.Op // Valid while it is queued
	cost        cost
	valueBytes  int  // Of the first operation, if it is a deferred read
	isUnbounded bool // See Gate.unboundedReads
	distance    time.Duration
	queuedAt    time.Duration
	element     *list.Element // nil once it has left its queue
	granted     chan struct{} // nil unless it waits

	startedAt time.Duration
	inFlight  int64 // The other units at startedAt
	peakBytes int64 // Gate.peakValueBytes at startedAt
}

const (
	// A light request is late after standingWait. Many clients give up after a second.
	standingWait = 500 * time.Millisecond
	// abandonMemory is how long a queue serves its newest requests after a client has given up.
	abandonMemory = 2 * time.Second
)

// queue holds the waiting tickets of one class.
type queue struct {
	tickets list.List
	served  int64 // Units, for the order among the queues

	grants         [2]int // In the current and the previous period of standingWait
	period         time.Duration
	abandonedUntil time.Duration
}

// next returns the ticket to admit next. That is the oldest one, unless its client would probably give
// up before the response. Serving the oldest would then make every request late.
func (q *queue) next(now time.Duration) *ticket {
	oldest := q.oldest()
	isStanding := oldest.class == light && now-oldest.queuedAt > standingWait && q.tickets.Len() > q.recentGrants()
	if isStanding || now < q.abandonedUntil {
		return q.tickets.Back().Value.(*ticket)
	}
	return oldest
}

func (q *queue) oldest() *ticket { return q.tickets.Front().Value.(*ticket) }

// recentGrants estimates how many tickets are admitted in standingWait.
func (q *queue) recentGrants() int { return max(q.grants[0], q.grants[1]) }

func (q *queue) remove(t *ticket) {
	q.tickets.Remove(t.element)
	t.element = nil
}

func (q *queue) recordGrant(now time.Duration, t *ticket) {
	if period := now / standingWait; period != q.period {
		q.period = period
		q.grants = [2]int{0, q.grants[0]}
	}
	q.grants[0]++
	q.served += t.cost.units()
}
