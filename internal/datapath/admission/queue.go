package admission

import (
	"container/list"
	"time"

	"unkai/internal/core/kv"
)

// class selects a queue.
type class int

const (
	light     class = iota // A few small operations
	streaming              // A few operations of a client that sends much data (Client.IsStreaming)
	heavy                  // A pipeline, a multi-get or a very large value
	bulk                   // Pipelined large writes, while the process also serves small requests
	numClasses
)

// isShort reports whether the class holds batches of a few operations. Its clients may send one request at a time,
// and reconnect if it is late.
//
// A pipeline of large values also arrives as short batches, because each value fills the connection's buffer.
// It never leaves its queue empty, so in the light queue it would cause the rejection of other clients' requests.
func (c class) isShort() bool { return c == light || c == streaming }

// ticket is a request to run one slice of a batch. Limiter.mu guards it while it is in a queue.
type ticket struct {
	class    class
	ops      []kv.Op // Valid while it is queued
	cost     cost
	isRetry  bool          // The client's previous request was rejected
	distance time.Duration // The round trip to the farthest replica of the first key
	queuedAt time.Duration
	element  *list.Element // nil once it has left its queue
	granted  chan struct{} // Closed at the grant; nil if the ticket did not have to wait

	startedAt time.Duration // When it was granted
	inFlight  int64         // The other units at startedAt
}

const (
	// trafficPeriod is the time over which a queue counts its arrivals and grants.
	trafficPeriod = 250 * time.Millisecond
	// attempts is how many times client libraries send one request before they give up. After one or two rejections in
	// a row, a client's next batch therefore counts as a retry. After the third, it counts as a new request.
	attempts = 3
)

// queue holds the waiting tickets of one class. Limiter.mu guards it.
//
// It normally serves the oldest ticket first. If requests keep arriving faster than the limiter can serve
// them, the queue sheds load. It then serves the newest ticket first, and the limiter rejects old ones early,
// so that some requests still finish in time.
type queue struct {
	tickets    list.List     // Of *ticket; retries first, and then the oldest
	served     int64         // The units granted so far. The limiter prefers the queue with the lowest number.
	emptyAt    time.Duration // When it last had no ticket
	grantedAt  time.Duration // When it last granted a ticket
	shedsUntil time.Duration // It sheds load until then, because a request waited too long or a client gave up

	period   time.Duration // The number of the current trafficPeriod
	current  traffic
	previous traffic
}

// traffic counts the tickets of one trafficPeriod.
type traffic struct {
	arrivals int
	grants   int
}

// recentTraffic starts a new period if one is due, and returns the counts of the last complete period.
func (q *queue) recentTraffic(now time.Duration) traffic {
	if period := now / trafficPeriod; period > q.period {
		q.previous = q.current
		if period > q.period+1 { // The last period had no traffic
			q.previous = traffic{}
		}
		q.period = period
		q.current = traffic{}
	}
	return q.previous
}

// add queues a ticket. A retry continues a request that is already late, so it counts as the oldest ticket.
// It is therefore served last while the queue sheds load.
func (q *queue) add(t *ticket) {
	q.recentTraffic(t.queuedAt)
	q.current.arrivals++
	if q.tickets.Len() == 0 {
		q.emptyAt = t.queuedAt
	}
	if t.isRetry {
		t.element = q.tickets.PushFront(t)
	} else {
		t.element = q.tickets.PushBack(t)
	}
}

func (q *queue) isShedding(now time.Duration) bool { return now < q.shedsUntil }

// next returns the ticket to admit next. That is the oldest one, unless the queue cannot serve them all.
// Serving the oldest would then make every request late.
func (q *queue) next(now time.Duration) *ticket {
	if q.isShedding(now) {
		return q.tickets.Back().Value.(*ticket)
	}
	return q.oldest()
}

// isLongerThan reports whether the queue has lasted for d, and needs as long to serve its requests.
func (q *queue) isLongerThan(now, d time.Duration) bool {
	n := time.Duration(q.tickets.Len())
	if n == 0 || now-q.emptyAt <= d {
		return false
	}
	grantsPerPeriod := time.Duration(q.recentTraffic(now).grants)
	return n*trafficPeriod > grantsPerPeriod*d
}

// isOutpaced reports whether requests arrive at over half the rate of the grants. That distinguishes a lasting
// load from a burst, after which few requests arrive, and from a failover, during which none are granted.
func (q *queue) isOutpaced(now time.Duration) bool {
	recent := q.recentTraffic(now)
	return recent.grants > 0 && 2*recent.arrivals > recent.grants
}

func (q *queue) oldest() *ticket { return q.tickets.Front().Value.(*ticket) }

func (q *queue) remove(t *ticket) {
	q.tickets.Remove(t.element)
	t.element = nil
}

func (q *queue) recordGrant(now time.Duration, t *ticket) {
	q.recentTraffic(now)
	q.current.grants++
	q.grantedAt = now
	q.served += t.cost.units()
}
