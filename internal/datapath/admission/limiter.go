package admission

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/overload"
)

const (
	// A heavy batch that has waited for sliceAfter gets only its share of the limit, but at least minSliceUnits.
	// One long pipeline would otherwise keep the other batches waiting. grantTickets adds three round trips to
	// the farthest replica (ticket.distance) to sliceAfter.
	sliceAfter    = 50 * time.Millisecond
	minSliceUnits = 8
	// maxShortBatchOps is the length up to which a batch is short. A longer batch runs in slices, so that it does
	// not delay single requests.
	maxShortBatchOps = 4
	// checkClientAfter is the wait after which a limiter checks that the client is still connected.
	// Few clients give up sooner, so shorter waits skip the cost of the check.
	checkClientAfter = 100 * time.Millisecond

	// A bulk slice has minBulkBytes, and bulkBytesPerMilli for each millisecond that the fastest recent
	// ones took, so that slow disks do not starve the writer. A rate near that of the cluster would let
	// the slices and their latency raise each other. maxBulkSlices run at a time.
	bulkBytesPerMilli = 2 << 10
	minBulkBytes      = 64 << 10
	maxBulkSlices     = 3
	// gatewaySlices is the number of slices that a gateway sends together, for different nodes.
	gatewaySlices = 4
	// maxBulkDistance exempts distant keys, because each slice takes a round trip.
	maxBulkDistance = 3 * time.Millisecond
	// maxBulkDelay is the longest time for which the bulk limit delays a forwarded batch.
	// It is a tenth of the default request timeout, which leaves the batch time to run.
	maxBulkDelay = 200 * time.Millisecond
)

// MaxWait returns how long a pipeline or a large value may wait. Its connection reads nothing in that
// time, which slows the client down.
func MaxWait(requestTimeout time.Duration) time.Duration { return 15 * requestTimeout }

// Limiter admits the batches of either the process's own clients or other routers. Far from its limit, it
// admits a slice with one atomic instruction (tryAdmit). Otherwise the slice gets a ticket, and its
// goroutine waits in await. Every goroutine that queues or finishes a slice grants the tickets that then fit.
//
// docs/decisions/admission.md gives the reasons for the rules.
//
// A batch that waits too long fails with ErrOverloaded (isLate).
type Limiter struct {
	gate     *Gate
	inFlight atomic.Uint64 // The total cost of the admitted slices that have not finished
	maxUnits atomic.Int64  // A copy of limit.Units, for tryAdmit
	waiting  atomic.Int64  // The number of tickets in queues; changes only under mu

	mu            sync.Mutex // Guards the fields below
	limit         overload.Limit
	isLimitUsed   bool // Over half of the limit was in use since the last Tick
	queues        [numClasses]queue
	served        int64         // queue.served of the queue that was served last, before that grant
	heavyUnits    int64         // The units in flight of the heavy and bulk tickets
	bulkBytes     int64         // The bytes in flight of the bulk tickets
	bulkLatency   time.Duration // Of the fastest recent bulk slices; 0 before the first
	rejectionDebt int           // The grants that must still pay for early rejections; see canAffordRejection
	pacedUntil    time.Duration // See Gate.PaceAccept
	pressure      pressure
}

func (l *Limiter) init(g *Gate, limit overload.Limit) {
	l.gate = g
	l.limit = limit
	l.maxUnits.Store(l.limit.Units())
}

// Runner runs the pending operations of a batch. It may leave any of them pending.
type Runner func(*kv.Batch)

// Run passes a slice of the pending operations to run, or rejects all of them. For a forwarded batch,
// age is the time since it arrived.
func (l *Limiter) Run(c *Client, b *kv.Batch, age time.Duration, run Runner) {
	g, all, first := l.gate, b.Ops, len(b.Results)
	slice := cutSlice(all[first:], overload.MaxUnits, g.writeBytes)
	if slice.writeBytes() == 0 {
		g.RecordSmallRequest()
	}
	var t *ticket // nil if the slice starts without queueing
	// A pipeline with large writes always takes a ticket, because only await applies the limit on bulk writes.
	mayBeBulk := len(all) > 1 && slice.writeBytes() > 0
	if mayBeBulk || !l.tryAdmit(slice) {
		t = l.await(c, b, slice, age)
		if t == nil {
			c.rejections++
			l.Reject(b, ErrOverloaded)
			return
		}
		slice = t.cost
	}
	c.rejections = 0
	b.WithPrefix(first+int(slice.ops()), run)
	l.inFlight.Add(-uint64(slice))
	if t != nil || l.waiting.Load() > 0 {
		l.finish(t)
	}
}

// Reject fails and counts the pending operations of a batch.
func (l *Limiter) Reject(b *kv.Batch, err error) {
	l.mu.Lock()
	l.pressure.recordRejection(l.gate.now(), len(b.Ops)-len(b.Results))
	l.mu.Unlock()
	b.Reject(err)
}

// tryAdmit admits c without a lock or a clock read, if the limiter is far from its limits.
func (l *Limiter) tryAdmit(c cost) bool {
	for {
		used := cost(l.inFlight.Load())
		if l.waiting.Load() > 0 || (used+c).units() > l.maxUnits.Load()/2 || !l.admitsWrites(used, c) {
			return false
		}
		if l.inFlight.CompareAndSwap(uint64(used), uint64(used+c)) {
			return true
		}
	}
}

// admitsWrites reports whether c may start. The last request may exceed the limit, so none starves.
func (l *Limiter) admitsWrites(used, c cost) bool {
	return c.writeBytes() == 0 || used.writeBytes() <= l.gate.writeBytes
}

// isBulk reports whether b is a pipeline of large writes that would delay small requests.
func (l *Limiter) isBulk(b *kv.Batch, t *ticket, age time.Duration) bool {
	g := l.gate
	pipelinesLargeWrites := len(b.Ops) > 1 && t.cost.writeBytes() > 0
	isExempt := t.distance > maxBulkDistance || age >= maxBulkDelay
	if !pipelinesLargeWrites || isExempt || !g.hasSmallRequests() {
		return false
	}
	return cutSlice(b.Ops, overload.MaxUnits, g.writeBytes).writeBytes() > minBulkBytes
}

// classify returns the queue for t, which is a slice of b.
func (l *Limiter) classify(c *Client, b *kv.Batch, t *ticket, age time.Duration) class {
	switch {
	case l.isBulk(b, t, age):
		return bulk
	case len(b.Ops) > maxShortBatchOps, t.cost.writeBytes() >= heavyValue:
		return heavy
	case len(b.Parked) > 0 && b.Parked[0].Size > 0: // It repeats an operation whose value exceeded its reserved memory
		return heavy
	case b.Sender != nil && !b.Sender.ExpectsReplies(): // It would not see a rejection
		return heavy
	case c.IsStreaming:
		return streaming
	}
	return light
}

// await waits until at most the given slice of b may start. It returns nil if the batch is rejected.
// A retry of a rejected request is already late, so it queues as the oldest ticket. A request counts as a retry if it
// follows a rejection, unless the client's consecutive rejections (c.rejections) have used up all attempts.
func (l *Limiter) await(c *Client, b *kv.Batch, slice cost, age time.Duration) *ticket {
	g, pending := l.gate, b.Ops[len(b.Results):]
	t := &ticket{
		cost:     slice,
		distance: g.cfg.Distance(pending[0].Key),
		queuedAt: g.now(),
		isRetry:  c.rejections%attempts != 0, // Client libraries send one request up to attempts times
	}
	t.class = l.classify(c, b, t, age)
	if l.enqueue(t, pending[:slice.ops()], b.Sender) {
		return t
	}
	c.IsQueued.Store(b.Sender != nil && b.Sender.ExpectsReplies())
	defer c.IsQueued.Store(false)
	interval := (g.cfg.Timeout + 2) / 3 // Rounded up, so that the third check finds the timeout
	if l == &g.Forwarded {
		interval = g.MaxForwardedWait() - age
	}
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for ; ; timer.Reset(interval) {
		select {
		case <-t.granted:
		case <-timer.C:
		case <-c.Done:
			c.HasLeft = true
		}
		isGranted, isRejected := l.checkTicket(c, b.Sender, t)
		if isGranted {
			return t
		}
		if isRejected {
			return nil
		}
	}
}

// checkTicket decides whether a request that has waited starts, is rejected or waits longer. If its client has
// given up, the queue starts to serve the newest ticket first, so that some requests still finish in time.
func (l *Limiter) checkTicket(c *Client, sender kv.BatchSender, t *ticket) (isGranted, isRejected bool) {
	now := l.gate.now()
	shouldCheck := now-t.queuedAt >= checkClientAfter && sender != nil && sender.ExpectsReplies()
	hasClosed := shouldCheck && sender.HasClosed()

	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[t.class]
	// A client may close only its sending side, and still read. So that counts only during an overload.
	// An overload lasts for overloadMemory after a rejection or a long wait (stats.go).
	if hasClosed && now < l.pressure.until {
		c.HasLeft = true
	}
	isWaiting := t.element != nil
	// A client's ticket is first checked after a third of the timeout. Its queue must not shed load earlier,
	// because serving the newest ticket first would make the oldest ones of a burst late.
	if isWaiting && l.isOverrun(now, t) {
		q.shedsUntil = now + overloadMemory
	}
	switch {
	case isWaiting && (c.HasLeft || l.isLate(now, t)):
		q.remove(t)
		l.waiting.Add(-1)
	case c.HasLeft: // Undo the grant
		l.inFlight.Add(-uint64(t.cost))
		l.countInFlight(t, -1)
	default:
		return !isWaiting, false
	}
	if c.HasLeft {
		q.shedsUntil = now + overloadMemory
	}
	l.grantTickets(now)
	return false, true
}

// isOverrun reports whether t belongs to the light queue, and requests keep arriving there although it is long.
// Slow disks and distance allow a longer queue. l.mu must be held.
func (l *Limiter) isOverrun(now time.Duration, t *ticket) bool {
	if t.class != light {
		return false
	}
	q := &l.queues[light]
	maxLength := l.gate.cfg.Timeout/5 + 2*l.gate.baseLatency(t.distance)
	return q.isLongerThan(now, maxLength) && q.isOutpaced(now)
}

// isLate reports whether to reject a waiting request. A burst waits while the limiter works through it. If
// requests keep arriving, a small one is rejected before its client would give up and reconnect.
//
// A forwarded batch is late when its timer first fires, because its sender needs the rejection before its own
// timeout. A queue is outpaced if requests arrive at over half the rate of its grants. Until shedsUntil, it serves
// the newest ticket first, and old light tickets are rejected early. canAffordRejection limits those rejections
// while the process is short of CPU.
func (l *Limiter) isLate(now time.Duration, t *ticket) bool {
	g, q := l.gate, &l.queues[t.class]
	waited := now - t.queuedAt
	switch {
	case l == &g.Forwarded, waited >= MaxWait(g.cfg.Timeout):
		return true
	case t.class != light:
		return false
	}
	if waited >= g.cfg.Timeout {
		return q.isOutpaced(now) || now-q.grantedAt >= g.cfg.Timeout
	}
	return q.isShedding(now) && l.canAffordRejection()
}

// enqueue queues t for some operations. It reports whether they may start at once.
//
// The base latency is the time that the disks and the distance explain. That wait uses no CPU, so AllowFor raises the
// limit for it. A queue that sheds load continues to do so while it is overrun.
func (l *Limiter) enqueue(t *ticket, ops []kv.Op, client kv.BatchSender) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[t.class]
	base := l.gate.baseLatency(t.distance)
	l.limit.AllowFor(base.Microseconds())
	// The forwarded limiter cannot leave the start to checkTicket, because it checks a ticket only at its deadline.
	mayShed := q.isShedding(t.queuedAt) || l == &l.gate.Forwarded
	if mayShed && l.isOverrun(t.queuedAt, t) {
		q.shedsUntil = t.queuedAt + overloadMemory
	}
	if t.class == bulk {
		t.cost = cutSlice(ops, overload.MaxUnits, l.bulkSliceBytes())
	}
	t.ops = ops[:t.cost.ops()]
	q.served = max(q.served, l.served) // An empty queue saves no credit
	q.add(t)
	l.waiting.Add(1)
	l.grantTickets(t.queuedAt)
	if t.element == nil {
		return true
	}
	t.granted = make(chan struct{})
	l.pressure.recordClient(t.queuedAt, client, t.cost.units())
	return false
}

// bulkSliceBytes returns the size of a bulk slice. l.mu must be held.
func (l *Limiter) bulkSliceBytes() int64 {
	bytes := minBulkBytes + l.bulkLatency.Milliseconds()*bulkBytesPerMilli
	if l.gate.cfg.IsGateway {
		bytes += (gatewaySlices - 1) * minBulkBytes
	}
	return bytes
}

// admitsBulk reports whether a bulk slice may start. l.mu must be held.
func (l *Limiter) admitsBulk(waited time.Duration) bool {
	isOverdue := l == &l.gate.Forwarded && waited >= maxBulkDelay
	return l.bulkBytes < maxBulkSlices*l.bulkSliceBytes() || isOverdue
}

// countInFlight adds t to the totals of its class, or with a sign of -1 removes it.
func (l *Limiter) countInFlight(t *ticket, sign int64) {
	if !t.class.isShort() {
		l.heavyUnits += sign * t.cost.units()
	}
	if t.class == bulk {
		l.bulkBytes += sign * t.cost.writeBytes()
	}
}

// grantTickets admits waiting requests up to the limits. l.mu must be held.
func (l *Limiter) grantTickets(now time.Duration) {
	for l.waiting.Load() > 0 {
		used := cost(l.inFlight.Load())
		t := l.pickTicket(now, used)
		if t == nil {
			return
		}
		q := &l.queues[t.class]
		if t.class == heavy && now-t.queuedAt >= sliceAfter+3*t.distance {
			share := l.limit.Units() / int64(q.tickets.Len()+1)
			t.cost = cutSlice(t.ops, max(share, minSliceUnits), l.gate.writeBytes)
		}
		l.served = q.served
		q.remove(t)
		q.recordGrant(now, t)
		l.rejectionDebt = max(l.rejectionDebt-1, 0)
		l.inFlight.Add(uint64(t.cost))
		l.waiting.Add(-1)
		l.countInFlight(t, 1)
		if t.class != bulk {
			l.pressure.recordWait(now, now-t.queuedAt-l.gate.baseLatency(t.distance))
		}
		t.startedAt = now
		t.inFlight = used.units()
		if t.granted != nil {
			close(t.granted)
		}
	}
}

// pickTicket returns the next ticket of the least served queue that may proceed, or nil.
func (l *Limiter) pickTicket(now time.Duration, used cost) (best *ticket) {
	for c := range numClasses {
		q := &l.queues[c]
		if q.tickets.Len() == 0 || !l.hasRoom(c, used) {
			continue
		}
		if best != nil && q.served >= l.queues[best.class].served {
			continue
		}
		t := q.next(now)
		if l.admitsWrites(used, t.cost) && (c != bulk || l.admitsBulk(now-t.queuedAt)) {
			best = t
		}
	}
	return best
}

// hasRoom reports whether the limit admits another ticket of class c. Short requests always have half of
// the limit, because one heavy request can fill all of it. l.mu must be held.
func (l *Limiter) hasRoom(c class, used cost) bool {
	limit := l.limit.Units()
	shortUnits := used.units() - l.heavyUnits
	return used.units() < limit || (c.isShort() && shortUnits < limit/2)
}

// finish records the latency of t, which may be nil, and admits the next requests.
func (l *Limiter) finish(t *ticket) {
	now := l.gate.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if t != nil {
		l.countInFlight(t, -1)
		l.recordLatency(now, t)
	}
	l.grantTickets(now)
}

// recordLatency adapts the limits to a ticket that has finished. The limit on units changes only if more than half of
// it was in use once the ticket had started. l.mu must be held.
func (l *Limiter) recordLatency(now time.Duration, t *ticket) {
	if t.class == bulk {
		// Track a minimum that rises by at most 1/32 per slice. An average would include the queueing that the
		// slices are meant to prevent.
		latency := now - t.startedAt
		l.bulkLatency = min(latency, cmp.Or(l.bulkLatency, latency)*33/32)
	}
	if t.inFlight+t.cost.units() <= l.limit.Units()/2 {
		return
	}
	l.isLimitUsed = true
	l.limit.Record(overload.Sample{
		Start:      t.startedAt.Microseconds(),
		End:        now.Microseconds(),
		Units:      t.cost.units(),
		InFlight:   t.inFlight,
		Base:       l.gate.baseLatency(t.distance).Microseconds(),
		HasWaiters: l.waiting.Load() > 0,
	})
	l.maxUnits.Store(l.limit.Units())
}

// relax lowers the limit if the limiter has not needed it since the last call.
func (l *Limiter) relax() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isLimitUsed && l.waiting.Load() == 0 {
		l.limit.Relax(l.gate.now().Microseconds())
		l.maxUnits.Store(l.limit.Units())
	}
	l.isLimitUsed = false
}
