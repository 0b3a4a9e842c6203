// Package latency measures durations. It has two histograms:
//
//   - Histogram has the coarse buckets of the Prometheus metrics, which are released and must not change.
//   - Recorder times client batches in slots that are fine enough for a p99. The status, the
//     history and the throttle read it.
//
// Both record with atomic counters only. The package starts no goroutines.
//
// A [Snapshot] copies a Histogram, and a [Summary] describes one kind of batch.
package latency

import (
	"sync/atomic"
	"time"
)

// Bounds are the inclusive upper bounds of the buckets. A last bucket counts longer durations.
var Bounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Histogram counts durations. The zero value is ready to use, and it is safe for concurrent use.
type Histogram struct {
	// The sum has two parts, because a sum of nanoseconds could overflow within weeks on a busy
	// server. A short duration only updates nanos.
	nanos, micros atomic.Uint64
	counts        [len(Bounds) + 1]atomic.Uint64
}

// Observe records n events that each took d.
func (h *Histogram) Observe(d time.Duration, n int) {
	bucket := 0
	for bucket < len(Bounds) && d > Bounds[bucket] {
		bucket++
	}
	h.counts[bucket].Add(uint64(n))
	if total := max(d, 0) * time.Duration(n); bucket == 0 {
		h.nanos.Add(uint64(total))
	} else {
		h.micros.Add(uint64(total.Microseconds()))
	}
}

// Snapshot is a copy of one histogram or the sum of several.
type Snapshot struct {
	Counts  [len(Bounds) + 1]uint64 // Per bucket, not cumulative
	Seconds float64                 // Sum of all durations
}

// Add adds the current contents of h.
func (s *Snapshot) Add(h *Histogram) {
	for i := range s.Counts {
		s.Counts[i] += h.counts[i].Load()
	}
	s.Seconds += float64(h.nanos.Load())/1e9 + float64(h.micros.Load())/1e6
}

// Count returns the number of events.
func (s *Snapshot) Count() (n uint64) {
	for _, count := range s.Counts {
		n += count
	}
	return n
}
