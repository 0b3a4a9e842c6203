package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/activity"
	"unkai/internal/wait"
)

// Pacer limits the rate of background copies according to client latency. Set the exported fields,
// then call Run. Without Run there is no limit.
type Pacer struct {
	// Migrating reports whether any bucket in the cluster is migrating.
	Migrating func() bool
	// PollReceivers returns the highest ReportedRatio among the nodes that receive buckets from
	// this node. It may be nil.
	PollReceivers func(ctx context.Context) float64
	Latencies     activity.Latencies
	recent        latencyWindow
	queue         RateLimiter // enforces controller.rate; its lock is acquired after mu

	sawSlowReceiver atomic.Bool // since the last sample
	sawClientRead   atomic.Bool // a read bypassed the coordinator since the last sample

	mu           sync.Mutex
	controller   rateController
	throughput   float64 // bytes per second, averaged over one second
	copiedBytes  float64 // highest total that the queue has released
	lastClientAt time.Time
}

const (
	// A sample lasts maxInterval. During a copy it ends once it has enough batches for a p99.
	minP99Batches        = 200
	minInterval          = 100 * time.Millisecond
	maxInterval          = time.Second
	receiverPollInterval = 500 * time.Millisecond
	// backgroundRate is the bytes per second that count as normal load, such as short key listings.
	backgroundRate = 2 * slowRate
	// slowResponseTime is the response time above which a receiver counts as slow.
	slowResponseTime = time.Second
	// idleAfter is how long a node must have no clients before it reports that. If no node has
	// clients, all buckets of a job start migrating together, which cannot be undone. Bursty
	// clients often pause for a second or two.
	idleAfter = 10 * time.Second
)

// State describes the current rate limit and its cause.
type State struct {
	RateLimit    int64 // bytes per second for all of this node's copies; 0 if unlimited or idle
	Throughput   int64 // bytes per second actually copied
	LatencyRatio float64
	SlowReceiver bool // a receiver recently responded slowly or rejected a message
}

// CopiedBytes returns the number of bytes copied since startup, as of the last sample.
func (p *Pacer) CopiedBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return int64(p.copiedBytes)
}

// State returns the current state.
func (p *Pacer) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := State{Throughput: int64(p.throughput)}
	if p.throughput > slowRate/2 { // at a lower throughput the limit has no effect
		s.RateLimit, s.LatencyRatio, s.SlowReceiver = int64(p.controller.rate), p.controller.latencyRatio(), p.controller.hasSlowReceiver()
	}
	return s
}

// ReportedRatio returns the latency ratio of this node's clients, by which its senders pace
// themselves. It returns 0 if there are no clients.
func (p *Pacer) ReportedRatio() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.controller.hasClients && p.controller.localRatio == 0 {
		return increaseBelow // unknown: senders keep their rate
	}
	return p.controller.localRatio
}

// HasClients reports whether this node had clients within idleAfter, whether or not a copy was
// running.
func (p *Pacer) HasClients() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.lastClientAt.IsZero() && time.Since(p.lastClientAt) < idleAfter
}

// RecordClientRead records a client read whose latency this node does not measure.
func (p *Pacer) RecordClientRead() {
	if !p.sawClientRead.Load() { // avoid contention on the cache line
		p.sawClientRead.Store(true)
	}
}

// RecordResponse records how long a receiver took to respond and whether it rejected the message.
func (p *Pacer) RecordResponse(latency time.Duration, rejected bool) {
	if latency > slowResponseTime || rejected {
		p.sawSlowReceiver.Store(true)
	}
}

// Wait blocks until the rate limit allows bytes more, or until the context ends. The bytes of a
// caller that returns early still delay later callers, unless it calls Refund.
func (p *Pacer) Wait(ctx context.Context, bytes int) error {
	return p.queue.waitInQueue(ctx, bytes, time.Millisecond, func() (int64, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return int64(p.controller.rate), nil
	})
}

// Refund returns bytes that were passed to Wait but not copied.
func (p *Pacer) Refund(bytes int) { p.queue.Refund(bytes) }

// Run samples client latency and adjusts the rate limit until the context ends.
func (p *Pacer) Run(ctx context.Context) {
	var previous [activity.BatchKinds]activity.Histogram
	var released, receiverRatio float64
	sampleStart, lastPoll := time.Now(), time.Now()
	for interval := maxInterval; ; {
		if wait.Sleep(ctx, interval) != nil {
			return
		}
		now, totals := time.Now(), [activity.BatchKinds]activity.Histogram{p.Latencies.Snapshot(activity.Reads), p.Latencies.Snapshot(activity.Writes)}
		s := sample{duration: now.Sub(sampleStart), hasInFlight: p.Latencies.InFlight() > 0, receiverRatio: receiverRatio}
		for k := range activity.BatchKinds {
			s.batches[k] = totals[k].Since(&previous[k])
		}
		if s.batchCount() < minP99Batches && s.duration < maxInterval {
			continue
		}
		sampleStart, previous = now, totals
		s.migrating, s.slowReceiver = p.Migrating(), p.sawSlowReceiver.Swap(false)
		released, receiverRatio, interval = p.applySample(&s, released), 0, minInterval
		if s.migrating && p.PollReceivers != nil && now.Sub(lastPoll) >= receiverPollInterval {
			lastPoll, receiverRatio = now, p.PollReceivers(ctx) // the call's time and result belong to the next sample
		}
		if !s.copying || s.batchCount() == 0 && s.throughput == 0 {
			interval = maxInterval // an idle node should rarely wake up
		}
	}
}

// applySample adds the copy throughput to a sample and passes it to the controller. It takes the
// queue's total of released bytes at the previous sample and returns the current total.
func (p *Pacer) applySample(s *sample, prevReleased float64) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, released := p.queue.advance(int64(p.controller.rate), 0)
	p.copiedBytes = max(p.copiedBytes, released)
	s.throughput = (released - prevReleased) / s.duration.Seconds()
	p.throughput += (s.throughput - p.throughput) * min(1, s.duration.Seconds())
	s.copying = s.migrating || p.throughput > backgroundRate
	p.controller.adjustRate(s)
	if p.sawClientRead.Swap(false) || p.controller.hasClients {
		p.lastClientAt = time.Now()
	}
	return released
}
