package admission

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/overload"
)

const (
	// A batch that has waited for sliceAfter gets only its share of the limit, but at least minSliceUnits.
	sliceAfter    = 50 * time.Millisecond
	minSliceUnits = 8
	// maxLightOps is the length up to which a batch is light.
	maxLightOps = 4
	// checkClientAfter is the wait after which a lane checks that the client is still connected.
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
	maxBulkDelay = 200 * time.Millisecond
)

// MaxWait returns how long a pipeline or a large value may wait. Its connection reads nothing in that
// time, which slows the client down.
func MaxWait(requestTimeout time.Duration) time.Duration { return 15 * requestTimeout }

// Lane admits the requests from one source.
type Lane struct {
	gate     *Gate
	inFlight atomic.Uint64 // A cost
	maxUnits atomic.Int64  // A copy of limit.Units
	waiting  atomic.Int64

	mu            sync.Mutex
	limit         overload.Limit
	isLimitUsed   bool // Since the last Tick
	queues        [numClasses]queue
	served        int64 // Of the queue that was served last
	heavyUnits    int64 // In flight, of the tickets that are not light
	bulkBytes     int64 // In flight
	bulkLatency   time.Duration
	rejectionDebt int           // See canAffordRejection
	pacedUntil    time.Duration // See Gate.AcceptDelay
	pressure      pressure
}

func (l *Lane) init(g *Gate, limit overload.Limit) {
	l.gate = g
	l.limit = limit
	l.maxUnits.Store(l.limit.Units())
}

// Runner runs the pending operations of a batch. It may leave any of them pending.
type Runner func(*unkai.Batch)

// Run passes a slice of the pending operations to run, or rejects all of them. For a forwarded batch,
// age is the time since it arrived.
func (l *Lane) Run(c *Client, b *unkai.Batch, age time.Duration, run Runner) {
	g, all, first := l.gate, b.Ops, len(b.Results)
	slice := cutSlice(all[first:], overload.MaxUnits, g.writeBytes)
	if slice.writeBytes() == 0 {
		g.RecordSmallRequest()
	}
	var t *ticket
	if mayBeBulk := len(all) > 1 && slice.writeBytes() > 0; mayBeBulk || !l.tryAdmit(slice) {
		if t = l.await(c, b, slice, age); t == nil {
			c.rejections++
			l.Reject(b, ErrOverloaded)
			return
		}
		slice = t.cost
	}
	c.rejections = 0
	b.Ops = all[:first+int(slice.ops())]
	run(b)
	b.Ops = all
	if l.inFlight.Add(-uint64(slice)); t != nil || l.waiting.Load() > 0 {
		l.finish(t)
	}
}

// Reject fails and counts the pending operations of a batch.
func (l *Lane) Reject(b *unkai.Batch, err error) {
	l.mu.Lock()
	l.pressure.recordRejection(l.gate.now(), len(b.Ops)-len(b.Results))
	l.mu.Unlock()
	b.Reject(err)
}

// tryAdmit admits c without a lock or a clock read, if the lane is far from its limits.
func (l *Lane) tryAdmit(c cost) bool {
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
func (l *Lane) admitsWrites(used, c cost) bool {
	return c.writeBytes() == 0 || used.writeBytes() <= l.gate.writeBytes
}

func (l *Lane) classify(b *unkai.Batch, t *ticket, age time.Duration) class {
	g := l.gate
	switch {
	case len(b.Ops) > 1 && t.cost.writeBytes() > 0 && t.distance <= maxBulkDistance && age < maxBulkDelay && g.hasSmallRequests() &&
		cutSlice(b.Ops, overload.MaxUnits, g.writeBytes).writeBytes() > minBulkBytes:
		return bulk
	case len(b.Ops) > maxLightOps, t.cost.writeBytes() >= heavyValue, len(b.Held) > 0 && b.Held[0].Size > 0:
		return heavy
	case b.Sender != nil && !b.Sender.ExpectsReplies(): // It would not see a rejection
		return heavy
	}
	return light
}

// await waits until at most the given slice of b may start. It returns nil if the batch is rejected.
func (l *Lane) await(c *Client, b *unkai.Batch, slice cost, age time.Duration) *ticket {
	g, pending := l.gate, b.Ops[len(b.Results):]
	t := &ticket{
		cost:     slice,
		distance: g.cfg.Distance(pending[0].Key),
		queuedAt: g.now(),
		isRetry:  c.rejections%attempts != 0,
	}
	t.class = l.classify(b, t, age)
	t.mayShed = t.class == light && !c.IsStreaming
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
		if isGranted, isRejected := l.checkTicket(c, b.Sender, t); isGranted {
			return t
		} else if isRejected {
			return nil
		}
	}
}

// checkTicket decides whether a request that has waited starts, is rejected or waits longer.
func (l *Lane) checkTicket(c *Client, sender unkai.BatchSender, t *ticket) (isGranted, isRejected bool) {
	now := l.gate.now()
	hasClosed := now-t.queuedAt >= checkClientAfter && sender != nil && sender.ExpectsReplies() && sender.HasClosed()

	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[t.class]
	// A client may close only its sending side, and still read.
	c.HasLeft = c.HasLeft || hasClosed && now < l.pressure.until
	switch isWaiting := t.element != nil; {
	case isWaiting && (c.HasLeft || l.isLate(now, t)):
		q.remove(t)
		l.waiting.Add(-1)
	case c.HasLeft:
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

// isLate reports whether to reject a waiting request. A burst waits while the lane works through it. If
// requests keep arriving, a small one is rejected before its client would give up and reconnect.
func (l *Lane) isLate(now time.Duration, t *ticket) bool {
	g, q, waited := l.gate, &l.queues[t.class], now-t.queuedAt
	switch {
	case l == &g.Forwarded, waited >= MaxWait(g.cfg.Timeout):
		return true
	case !t.mayShed:
		return false
	}
	if waited >= g.cfg.Timeout {
		return q.isOutpaced(now) || now-q.grantedAt >= g.cfg.Timeout
	}
	return now < q.shedsUntil && l.canAffordRejection()
}

// enqueue queues t for some operations. It reports whether they may start at once.
func (l *Lane) enqueue(t *ticket, ops []unkai.Op, client unkai.BatchSender) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[t.class]
	base := l.gate.baseLatency(t.distance)
	l.limit.AllowFor(base.Microseconds())
	if t.mayShed && q.isLongerThan(t.queuedAt, l.gate.cfg.Timeout/5+2*base) && q.isOutpaced(t.queuedAt) {
		q.shedsUntil = t.queuedAt + overloadMemory
	}
	if t.class == bulk {
		t.cost = cutSlice(ops, overload.MaxUnits, l.bulkSliceBytes())
	}
	t.ops = ops[:t.cost.ops()]
	q.served = max(q.served, l.served) // An empty queue saves no credit
	q.add(t)
	l.waiting.Add(1)
	if l.grantTickets(t.queuedAt); t.element == nil {
		return true
	}
	q.waitedAt = t.queuedAt
	t.granted = make(chan struct{})
	l.pressure.recordClient(t.queuedAt, client, t.cost.units())
	return false
}

func (l *Lane) bulkSliceBytes() int64 {
	bytes := minBulkBytes + l.bulkLatency.Milliseconds()*bulkBytesPerMilli
	if l.gate.cfg.IsGateway {
		bytes += (gatewaySlices - 1) * minBulkBytes
	}
	return bytes
}

func (l *Lane) admitsBulk(waited time.Duration) bool {
	return l.bulkBytes < maxBulkSlices*l.bulkSliceBytes() || l == &l.gate.Forwarded && waited >= maxBulkDelay
}

// countInFlight adds t to the totals of its class, or with a sign of -1 removes it.
func (l *Lane) countInFlight(t *ticket, sign int64) {
	if t.class != light {
		l.heavyUnits += sign * t.cost.units()
	}
	if t.class == bulk {
		l.bulkBytes += sign * t.cost.writeBytes()
	}
}

// grantTickets admits waiting requests up to the limits. l.mu must be held.
func (l *Lane) grantTickets(now time.Duration) {
	for l.waiting.Load() > 0 {
		used := cost(l.inFlight.Load())
		t := l.pickTicket(now, used)
		if t == nil {
			return
		}
		q := &l.queues[t.class]
		if t.class == heavy && now-t.queuedAt >= sliceAfter+3*t.distance {
			t.cost = cutSlice(t.ops, max(l.limit.Units()/int64(q.tickets.Len()+1), minSliceUnits), l.gate.writeBytes)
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
func (l *Lane) pickTicket(now time.Duration, used cost) (best *ticket) {
	for c := range numClasses {
		q := &l.queues[c]
		if q.tickets.Len() == 0 || best != nil && q.served >= l.queues[best.class].served {
			continue
		}
		// Light requests always have half of the limit, because one heavy request can fill all of it.
		if limit := l.limit.Units(); used.units() >= limit && (c != light || used.units()-l.heavyUnits >= limit/2) {
			continue
		}
		t := q.next(now)
		if l.admitsWrites(used, t.cost) && (c != bulk || l.admitsBulk(now-t.queuedAt)) {
			best = t
		}
	}
	return best
}

// finish records the latency of t, which may be nil, and admits the next requests.
func (l *Lane) finish(t *ticket) {
	now := l.gate.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if t != nil {
		l.countInFlight(t, -1)
		l.recordLatency(now, t)
	}
	l.grantTickets(now)
}

func (l *Lane) recordLatency(now time.Duration, t *ticket) {
	if latency := now - t.startedAt; t.class == bulk {
		// An average would include the queueing that the slices are meant to prevent.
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

func (l *Lane) relax() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isLimitUsed && l.waiting.Load() == 0 {
		l.limit.Relax(l.gate.now().Microseconds())
		l.maxUnits.Store(l.limit.Units())
	}
	l.isLimitUsed = false
}
