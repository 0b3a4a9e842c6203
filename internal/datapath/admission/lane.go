package admission

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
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

	mu             sync.Mutex
	limit          overload.Limit
	isLimitUsed    bool // Since the last Tick
	queues         [numClasses]queue
	served         int64 // Of the queue that was served last
	heavyUnits     int64 // In flight, of the tickets that are not light
	bulkBytes      int64 // In flight
	unboundedReads int64 // In flight, of the tickets
	bulkLatency    time.Duration
	busyUntil      time.Duration // Light requests have used half of the limit within busyMemory
	pressure       pressure
}

func (l *Lane) init(g *Gate, limit overload.Limit) {
	l.gate = g
	l.limit = limit
	l.maxUnits.Store(l.limit.Units())
}

// Runner runs the pending operations of a batch. It may leave any of them pending.
type Runner func(*unkai.Batch)

// Run passes a slice of the pending operations to run, or rejects all of them. For a forwarded batch,
// age is the time since it arrived. If values have become much larger since the admission, Run does nothing,
// and the caller must repeat it.
func (l *Lane) Run(b *unkai.Batch, age time.Duration, run Runner) {
	g, all, first := l.gate, b.Ops, len(b.Results)
	g.RecordValue(deferredBytes(b))
	maxReads := int64(maxSliceOps)
	if size := g.valueBytes.Load(); size > 0 {
		maxReads = g.readBytes / size
	}
	slice := cutSlice(all[first:], overload.MaxUnits, maxReads, g.writeBytes)
	if slice.writeBytes() == 0 {
		g.RecordSmallRequest()
	}
	var t *ticket
	peakBytes := g.peakValueBytes.Load()
	if mayBeBulk := len(all) > 1 && slice.writeBytes() > 0; mayBeBulk || l.mayExceedUnboundedReads(all[first:], slice) || !l.tryAdmit(slice) {
		if t = l.await(b, slice, age); t == nil {
			b.Reject(ErrOverloaded)
			return
		}
		slice = t.cost
		peakBytes = t.peakBytes
	}
	if slice.reads() > 0 && l.isUnderestimated(all[first:first+int(slice.ops())], peakBytes) {
		l.cancelAdmission(slice, t)
		return
	}
	b.Ops = all[:first+max(int(slice.ops()), len(b.Held))]
	run(b)
	b.Ops = all
	if slice.reads() > 0 {
		g.recordResults(b.Results[first:])
	}
	if l.inFlight.Add(-uint64(slice)); t != nil || l.waiting.Load() > 0 {
		l.finish(t)
	}
}

// mayExceedUnboundedReads reports whether Gate.maxUnboundedReads can apply to a slice of ops.
func (l *Lane) mayExceedUnboundedReads(ops []unkai.Op, slice cost) bool {
	reads := cost(l.inFlight.Load()).reads() + slice.reads()
	return reads*l.gate.peakValueBytes.Load() > l.gate.readBytes && l.gate.hasUnboundedRead(ops[:slice.ops()])
}

// isUnderestimated reports whether admitted unbounded reads must queue again, because values are much
// larger than peakBytes. It looks up their sizes, which a slow disk would otherwise reveal too late.
func (l *Lane) isUnderestimated(ops []unkai.Op, peakBytes int64) bool {
	g := l.gate
	if len(ops) == 1 && g.fitsAnyValues(cost(l.inFlight.Load()).reads()) { // The siblings in a multi-get may not fit
		return false
	}
	for op := range g.unboundedReads(ops) {
		if g.RecordValue(g.cfg.StoredSize(op.Key)); g.peakValueBytes.Load() > 2*peakBytes {
			return true
		}
	}
	return false
}

// cancelAdmission frees the capacity of a slice that does not run. t may be nil.
func (l *Lane) cancelAdmission(slice cost, t *ticket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight.Add(-uint64(slice))
	if t != nil {
		l.countInFlight(t, -1)
	}
	l.grantTickets(l.gate.now())
}

// tryAdmit admits c without a lock or a clock read, if the lane is far from its limits.
func (l *Lane) tryAdmit(c cost) bool {
	for {
		used := cost(l.inFlight.Load())
		if l.waiting.Load() > 0 || (used+c).units() > l.maxUnits.Load()/2 || !l.hasMemory(used, c) {
			return false
		}
		if l.inFlight.CompareAndSwap(uint64(used), uint64(used+c)) {
			return true
		}
	}
}

// hasMemory reports whether c may start. The last request may exceed a limit, so none starves.
func (l *Lane) hasMemory(used, c cost) bool {
	g := l.gate
	return (c.reads() == 0 || used.reads()*g.valueBytes.Load() <= g.readBytes) && (c.writeBytes() == 0 || used.writeBytes() <= g.writeBytes)
}

func (l *Lane) classify(b *unkai.Batch, t *ticket, age time.Duration) class {
	g := l.gate
	switch {
	case len(b.Ops) > 1 && t.cost.writeBytes() > 0 && t.distance <= maxBulkDistance && age < maxBulkDelay && g.hasSmallRequests() &&
		cutSlice(b.Ops, overload.MaxUnits, maxSliceOps, g.writeBytes).writeBytes() > minBulkBytes:
		return bulk
	case len(b.Ops) > maxLightOps, g.estimateBytes(t.cost) >= heavyValue:
		return heavy
	case t.isUnbounded && g.peakValueBytes.Load() >= heavyValue: // Plain reads must not queue behind it
		return heavy
	case b.Sender != nil && !b.Sender.ExpectsReplies(): // It would not see a rejection
		return heavy
	}
	return light
}

// await waits until at most the given slice of b may start. It returns nil if the batch is rejected.
func (l *Lane) await(b *unkai.Batch, slice cost, age time.Duration) *ticket {
	g, pending := l.gate, b.Ops[len(b.Results):]
	t := &ticket{cost: slice, valueBytes: deferredBytes(b), distance: g.cfg.Distance(pending[0].Key), queuedAt: g.now()}
	t.isUnbounded = g.hasUnboundedRead(pending[:slice.ops()])
	t.class = l.classify(b, t, age)
	if l.enqueue(t, pending[:slice.ops()], b.Sender) {
		return t
	}
	if l == &g.Forwarded { // The sender must get the response before its own timeout
		wait.Receive(t.granted, g.cfg.Timeout*3/4-age)
	} else if !wait.Receive(t.granted, g.cfg.Timeout) && (t.class != light || g.estimateBytes(slice) >= largeValue) {
		wait.Receive(t.granted, MaxWait(g.cfg.Timeout)-g.cfg.Timeout)
	}
	now := g.now()
	hasLeft := now-t.queuedAt >= checkClientAfter && b.Sender != nil && b.Sender.ExpectsReplies() && b.Sender.HasClosed()

	l.mu.Lock()
	defer l.mu.Unlock()
	hasLeft = hasLeft && now < l.pressure.until // A client may close only its sending side, and still read
	switch {
	case t.element != nil:
		l.queues[t.class].remove(t)
		l.waiting.Add(-1)
	case hasLeft:
		l.inFlight.Add(-uint64(t.cost))
		l.countInFlight(t, -1)
	default:
		return t
	}
	if hasLeft {
		l.queues[t.class].abandonedUntil = now + abandonMemory
	}
	l.pressure.recordRejection(now, len(pending))
	l.grantTickets(now)
	return nil
}

// enqueue queues t for some operations. It reports whether they may start at once.
func (l *Lane) enqueue(t *ticket, ops []unkai.Op, client unkai.BatchSender) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := &l.queues[t.class]
	if t.class == bulk {
		t.cost = cutSlice(ops, overload.MaxUnits, maxSliceOps, l.bulkSliceBytes())
	}
	if t.class == light && cost(l.inFlight.Load()).units()-l.heavyUnits >= l.limit.Units()/2 {
		l.busyUntil = t.queuedAt + busyMemory
	}
	t.ops = ops[:t.cost.ops()]
	q.served = max(q.served, l.served) // An empty queue saves no credit
	t.element = q.tickets.PushBack(t)
	l.waiting.Add(1)
	if l.grantTickets(t.queuedAt); t.element == nil {
		return true
	}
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
	if t.isUnbounded {
		l.unboundedReads += sign * t.cost.reads()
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
			l.pressure.lacksMemory = used.units() < l.limit.Units() && l.waiting.Load() > int64(l.queues[bulk].tickets.Len())
			return
		}
		q := &l.queues[t.class]
		if t.class == heavy && now-t.queuedAt >= sliceAfter+3*t.distance {
			t.cost = cutSlice(t.ops, max(l.limit.Units()/int64(q.tickets.Len()+1), minSliceUnits), maxSliceOps, l.gate.writeBytes)
		}
		l.gate.RecordValue(t.valueBytes)
		t.peakBytes = l.gate.peakValueBytes.Load()
		if t.isUnbounded {
			t.cost = cutSlice(t.ops[:t.cost.ops()], overload.MaxUnits, l.gate.maxUnboundedReads(), l.gate.writeBytes)
		}
		l.served = q.served
		q.remove(t)
		q.recordGrant(now, t)
		l.inFlight.Add(uint64(t.cost))
		l.waiting.Add(-1)
		l.countInFlight(t, 1)
		if t.class != bulk {
			l.pressure.recordWait(now, now-t.queuedAt)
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
		if t.isUnbounded && l.unboundedReads >= l.gate.maxUnboundedReads() {
			continue
		}
		if l.hasMemory(used, t.cost) && (c != bulk || l.admitsBulk(now-t.queuedAt)) {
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
		Distance:   3 * t.distance.Microseconds(), // Forward, prepare and accept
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
