package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/activity"
)

// Pacer has those who copy wait so long that a limit is kept. Set the fields, then
// Run; without Run there is no limit.
type Pacer struct {
	// Migrating reports whether buckets are on their way anywhere in the cluster.
	Migrating func() bool
	// PollReceivers asks those to whom this node brings buckets their ReportedRatio, and
	// gives the highest; nil: there are none.
	PollReceivers func(ctx context.Context) float64
	Latencies     activity.Latencies
	recent        recent
	queue         RateLimiter // enforces limit.rate; its lock is acquired after mu

	slow  atomic.Bool // a receiver was, since the last sample
	reads atomic.Bool // somebody has read who does not wait for a coordinator, since then

	mu    sync.Mutex
	limit limit
	speed float64   // bytes a second, a mean over a second
	asked time.Time // by clients, last
}

const (
	// A sample lasts maxInterval; during a copy only until it has enough batches for a p99.
	enough      = 200
	minInterval = 100 * time.Millisecond
	maxInterval = time.Second
	// askEvery is how often receivers are asked at most.
	askEvery = 500 * time.Millisecond
	// trickle is how many bytes a second are part of the usual load, as short lists are.
	trickle = 2 * slowRate
	// patience is how long a receiver may take for a message.
	patience = time.Second
	// idleAfter is for how long a node must have had no clients before it says so. When no
	// node has, all buckets of a job set out at once, and those that have cannot be called
	// back; and who asks in bursts is quiet for a second or two now and then.
	idleAfter = 10 * time.Second
)

// State is how fast may be copied, and why.
type State struct {
	RateLimit    int64 // bytes a second, of all that this node copies; 0: any number, or none
	Throughput   int64 // bytes a second that it does
	LatencyRatio float64
	SlowReceiver bool // a receiver waits for its disk
}

// State is that at this moment.
func (p *Pacer) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := State{Throughput: int64(p.speed)}
	if p.speed > slowRate/2 { // else it is not the limit that holds anything
		s.RateLimit, s.LatencyRatio, s.SlowReceiver = int64(p.limit.rate), p.limit.ratio(), p.limit.slow()
	}
	return s
}

// ReportedRatio is the latency ratio of this node's clients for who brings it something; 0: there
// are none.
func (p *Pacer) ReportedRatio() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.limit.clients && p.limit.own == 0 {
		return riseBelow // unknown: senders keep their rate
	}
	return p.limit.own
}

// HasClients reports whether this node has clients, or had a moment ago: also before there was
// anything to copy.
func (p *Pacer) HasClients() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.asked.IsZero() && time.Since(p.asked) < idleAfter
}

// RecordClientRead tells that there are clients, whose waiting is not measured here.
func (p *Pacer) RecordClientRead() {
	if !p.reads.Load() { // all cores would write to it
		p.reads.Store(true)
	}
}

// RecordResponse tells how long a receiver took for what it was brought, and whether it
// has refused it.
func (p *Pacer) RecordResponse(took time.Duration, refused bool) {
	if took > patience || refused {
		p.slow.Store(true)
	}
}

// Wait waits until bytes that were copied are within the limit, or until the context
// ends. Who leaves early has copied them all the same, unless it says that they were Spared:
// whoever comes later waits until they are paid for.
func (p *Pacer) Wait(ctx context.Context, bytes int) error {
	return p.queue.waitInQueue(ctx, bytes, time.Millisecond, func() (int64, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return int64(p.limit.rate), nil
	})
}

// Refund tells that bytes were not copied after all: nobody need wait for them.
func (p *Pacer) Refund(bytes int) { p.queue.Refund(bytes) }

// Run samples what clients wait and adjusts the limit, until the context ends.
func (p *Pacer) Run(ctx context.Context) {
	var counted [activity.BatchKinds]activity.Histogram
	var paid, remote float64
	began, polled := time.Now(), time.Now()
	for interval := maxInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		now, all := time.Now(), [activity.BatchKinds]activity.Histogram{p.Latencies.Snapshot(activity.Reads), p.Latencies.Snapshot(activity.Writes)}
		s := sample{lasted: now.Sub(began), waiting: p.Latencies.InFlight() > 0, remote: remote}
		for k := range activity.BatchKinds {
			s.batches[k] = all[k].Since(&counted[k])
		}
		if s.count() < enough && s.lasted < maxInterval {
			continue
		}
		began, counted = now, all
		s.job, s.slow = p.Migrating(), p.slow.Swap(false)
		paid, remote, interval = p.update(&s, paid), 0, minInterval
		if s.job && p.PollReceivers != nil && now.Sub(polled) >= askEvery {
			polled, remote = now, p.PollReceivers(ctx) // for the next sample, whose time it takes
		}
		if !s.copying || s.count() == 0 && s.speed == 0 {
			interval = maxInterval // an idle node hardly wakes
		}
	}
}

// update adds to a sample what was copied since so much was paid, and gives it to the limit. It
// returns how much is paid now.
func (p *Pacer) update(s *sample, paid float64) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, released := p.queue.advance(int64(p.limit.rate), 0)
	s.speed = (released - paid) / s.lasted.Seconds()
	p.speed += (s.speed - p.speed) * min(1, s.lasted.Seconds())
	s.copying = s.job || p.speed > trickle
	p.limit.update(s)
	if p.reads.Swap(false) || p.limit.clients {
		p.asked = time.Now()
	}
	return released
}
