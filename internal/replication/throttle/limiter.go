package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/peer"
)

// slowResponseTime is the response time above which a receiver counts as slow.
// It is well below the timeout of a call, so that the rate falls before messages fail.
const slowResponseTime = time.Second

const _ = uint64(peer.DefaultCallTimeout - 2*slowResponseTime)

// AdaptiveLimiter is the rate limit of one class of copies. Its Pacer adjusts the rate. The zero value has no
// limit. One class is the rebuilds, and the other the ordinary copies.
type AdaptiveLimiter struct {
	queue           RateLimiter // enforces controller.rate; its lock is acquired after mu
	sawSlowReceiver atomic.Bool // since the last sample

	mu          sync.Mutex // guards the fields below
	controller  rateController
	throughput  float64 // bytes per second, averaged over one second
	released    float64 // the queue's total at the last sample
	copiedBytes float64 // highest total that the queue has released
}

// Wait blocks until the rate limit allows bytes more, or until the context ends. The bytes of a
// caller that returns early still delay later callers, unless it calls Refund.
func (l *AdaptiveLimiter) Wait(ctx context.Context, bytes int) error {
	return l.queue.waitInQueue(ctx, bytes, time.Millisecond /* minSleep */, func() (int64, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		return int64(l.controller.rate), nil
	})
}

// Refund returns bytes that were passed to Wait but not copied.
func (l *AdaptiveLimiter) Refund(bytes int) { l.queue.Refund(bytes) }

// RecordResponse records how long a receiver took to respond, without the delay that its distance
// explains, and whether it rejected the message.
func (l *AdaptiveLimiter) RecordResponse(latency time.Duration, rejected bool) {
	if latency > slowResponseTime || rejected {
		l.sawSlowReceiver.Store(true)
	}
}

// measureThroughput returns the bytes per second since the previous call, which was d ago, and
// their average over one second.
func (l *AdaptiveLimiter) measureThroughput(d time.Duration) (latest, average float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, released := l.queue.advance(int64(l.controller.rate), 0)
	latest = (released - l.released) / d.Seconds()
	l.released = released
	l.copiedBytes = max(l.copiedBytes, released)
	l.throughput += (latest - l.throughput) * min(1, d.Seconds())
	return latest, l.throughput
}

// adjustRate passes a sample to the controller and reports whether the node has clients.
func (l *AdaptiveLimiter) adjustRate(s *sample) (hasClients bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.controller.adjustRate(s)
	return l.controller.hasClients
}

// limiterState is a snapshot of an AdaptiveLimiter. latencyRatio is the higher of this node's ratio and its
// receivers' ratio. reportedRatio is the ratio by which other nodes pace their copies to this node.
type limiterState struct {
	rate, throughput, copiedBytes float64
	latencyRatio, reportedRatio   float64
	slowReceiver                  bool
}

func (l *AdaptiveLimiter) state() limiterState {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.controller
	return limiterState{
		rate:          c.rate,
		throughput:    l.throughput,
		copiedBytes:   l.copiedBytes,
		latencyRatio:  c.latencyRatio(),
		reportedRatio: c.reportedRatio(),
		slowReceiver:  c.hasSlowReceiver(),
	}
}

// isActive reports whether the throughput is high enough for the limit to have an effect. slowRate is the lowest
// limit that the controller sets, so a copy that runs at its limit is well above the threshold.
func (s *limiterState) isActive() bool { return s.throughput > slowRate/2 }
