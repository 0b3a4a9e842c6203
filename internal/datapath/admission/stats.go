package admission

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// This file decides whether a Gate is overloaded, and which clients send it the most work. The status
// reports both, and background work slows down during an overload.

const (
	// A limiter is overloaded for overloadMemory after a rejection, or after a wait of standingWait.
	// Shedding and pacing shorten the queue, so without this memory the state would flap.
	overloadMemory = 2 * time.Second
	standingWait   = 500 * time.Millisecond
	// maxHosts limits the client hosts that a limiter counts, and maxBusiest those that it reports. Further hosts are
	// not counted.
	maxHosts   = 1024
	maxBusiest = 5
)

// pressure records the signs of overload in one limiter. Limiter.mu guards it.
type pressure struct {
	until    time.Duration    // The limiter is overloaded until this time
	rejected int64            // Operations rejected since the start
	hosts    map[string]int64 // Per client host: the units that have waited during this overload
}

func (p *pressure) recordWait(now, wait time.Duration) {
	if wait >= standingWait {
		p.markOverloaded(now)
	}
}

func (p *pressure) recordRejection(now time.Duration, ops int) {
	p.rejected += int64(ops)
	p.markOverloaded(now)
}

func (p *pressure) markOverloaded(now time.Duration) {
	if now >= p.until {
		p.hosts = map[string]int64{}
	}
	p.until = now + overloadMemory
}

func (p *pressure) recordClient(now time.Duration, c kv.BatchSender, units int64) {
	if c == nil || now >= p.until {
		return
	}
	if host := c.Host(); len(p.hosts) < maxHosts || p.hosts[host] > 0 {
		p.hosts[host] += units
	}
}

// hasStandingQueue reports whether a request has waited for standingWait. A stalled limiter grants nothing,
// so it records no waits. l.mu must be held.
// The bulk queue does not count, because the limiter delays those writes on purpose (admitsBulk).
func (l *Limiter) hasStandingQueue(now time.Duration) bool {
	for _, c := range []class{light, streaming, heavy} {
		q := &l.queues[c]
		if q.tickets.Len() == 0 {
			continue
		}
		oldest := q.oldest()
		if now-oldest.queuedAt >= standingWait+l.gate.baseLatency(oldest.distance) {
			return true
		}
	}
	return false
}

// Stats describes a Gate.
type Stats struct {
	Running      int64 // Operations of the process's own clients
	Waiting      int64 // Batches
	Rejected     int64 // Operations
	IsOverloaded bool
	LacksMemory  bool // The overload is at the limit on bytes
}

// Stats returns the current state.
func (g *Gate) Stats() Stats {
	s := Stats{Running: cost(g.Clients.inFlight.Load()).ops()}
	s.LacksMemory = g.Memory.LongestWait() >= standingWait
	s.IsOverloaded = s.LacksMemory
	for _, l := range []*Limiter{&g.Clients, &g.Forwarded} {
		l.mu.Lock()
		s.Waiting += l.waiting.Load()
		s.Rejected += l.pressure.rejected
		if now := g.now(); now < l.pressure.until || l.hasStandingQueue(now) {
			s.IsOverloaded = true
		}
		l.mu.Unlock()
	}
	return s
}

// IsOverloaded is the signal for background work to yield. A nil Gate is never overloaded.
func (g *Gate) IsOverloaded() bool { return g != nil && g.Stats().IsOverloaded }

// BusiestClients returns the hosts that have sent the most work during the current overload.
func (g *Gate) BusiestClients() []string {
	units := map[string]int64{}
	for _, l := range []*Limiter{&g.Clients, &g.Forwarded} {
		l.mu.Lock()
		if g.now() < l.pressure.until {
			maps.Copy(units, l.pressure.hosts)
		}
		l.mu.Unlock()
	}
	busiestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(units[b], units[a]), cmp.Compare(a, b)) }
	hosts := slices.SortedFunc(maps.Keys(units), busiestFirst)
	return hosts[:min(len(hosts), maxBusiest)]
}
