package router

import (
	"cmp"
	"math"
	"sync"
	"time"

	"unkai"
	"unkai/internal/datapath/coordinator"
)

// When a node does not respond to a set or delete of an always writable key, the router retries
// it at another node. The first node may only be paused. If it applied the write later, it would
// replace newer values. So each such request carries a deadline, and the router retries only after
// that deadline. The deadline is on the receiver's own monotonic clock, which the router estimates
// from the time that the receiver puts into its responses.

const (
	// freshFor is how long after the moment in a request the receiver may begin the write.
	freshFor = 500 * time.Millisecond
	// maxExtension limits how much a slow or distant node extends that. Failover waits as long.
	maxExtension = time.Second
	// driftShare: the receiver's clock may run slower than the router's by one part in this many.
	driftShare = 1024
)

// moment is a time by the clock of one run of a node: milliseconds since it began, and above
// them what tells the run.
type moment uint64

const (
	runBits  = 24
	timeBits = 64 - runBits
)

// clock makes the moments of a run.
type clock struct {
	run   moment
	began time.Duration // by coordinator.Uptime
	slack time.Duration // what is large takes its time
}

func newClock() clock {
	return clock{run: moment(time.Now().UnixMicro()) << timeBits, began: coordinator.Uptime()}
}

func (c clock) now() moment {
	return c.run | moment((coordinator.Uptime()-c.began).Milliseconds())&(1<<timeBits-1)
}

// until is up to when something may begin that was asked for by who knew that moment, as
// unkai.Op has it.
func (c clock) until(m moment) int64 {
	if m>>timeBits<<timeBits != c.run {
		return math.MinInt64 // of another run
	}
	at := c.began + time.Duration(m&(1<<timeBits-1))*time.Millisecond + freshFor + c.slack
	return int64(cmp.Or(at, 1))
}

// remoteClock estimates another node's clock. It is safe for concurrent use.
type remoteClock struct {
	mu       sync.Mutex
	last     moment        // from the node's last response; 0: none yet
	received time.Time     // when that response arrived, so the node's clock was at least last
	latency  time.Duration // of that request
}

// clockOf returns the estimate of a node's clock.
func (g *Router) clockOf(id unkai.NodeID) *remoteClock {
	c, ok := g.clocks.Load(id)
	if !ok {
		c, _ = g.clocks.LoadOrStore(id, new(remoteClock))
	}
	return c.(*remoteClock)
}

// observe records the moment in the response to a request that was sent at the given time.
func (c *remoteClock) observe(m moment, sent time.Time) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last, c.received, c.latency = m, now, now.Sub(sent)
}

// deadline returns the moment for a request that is sent now, and the local time after which the
// node cannot begin it any more. The estimate is behind by the travel time of a response, and the
// request must travel too. So the node gets as much extra time as its last request took.
func (c *remoteClock) deadline(now time.Time) (moment, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == 0 {
		return 0, now // the node rejects the request, and its response has its time
	}
	elapsed, extension := max(now.Sub(c.received), 0), min(c.latency, maxExtension)
	m := c.last + moment((elapsed - elapsed/driftShare + extension).Milliseconds())
	return m, later(now, c.received).Add(freshFor + extension)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// late reports whether something in a batch was asked for too long ago.
func late(b *unkai.Batch) bool {
	now := int64(coordinator.Uptime())
	for i := range b.Ops {
		if until := b.Ops[i].Until; until != 0 && now > until {
			return true
		}
	}
	return false
}
