package latency

import (
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A Recorder counts batches by latency in slots of logarithmic width, from which a percentile can be estimated.
// Observe counts each operation as one batch. summary.go computes the p99 of a recent period.

// BatchKind distinguishes read-only batches from batches that may write.
type BatchKind int

// The kinds of batch, and their number.
const (
	Reads BatchKind = iota
	Writes
	BatchKinds
)

// Recorder records the latency of client batches. The zero value is ready to use, and it is safe
// for concurrent use.
type Recorder struct {
	stripes [8]struct { // several stripes avoid contention between cores
		inFlight atomic.Int64
		counts   [BatchKinds][Slots]atomic.Uint32
	}
	recent window
}

const (
	// Slots is the number of histogram slots. Each power of two is split into eight slots. The last
	// slot starts at about 16 seconds, and also counts all longer latencies.
	Slots = 8 * 22
	// slotShift sets the width of the first slots to 2^10 ns, about a microsecond.
	slotShift = 10
)

// BatchTimer times one batch.
type BatchTimer struct {
	stripe uint32
	kind   BatchKind
	start  time.Duration // since clockBase
}

// clockBase makes timing cheaper: time.Since reads one clock, while time.Now reads two.
var clockBase = time.Now()

// Start starts timing a batch.
func (r *Recorder) Start(mayWrite bool) BatchTimer {
	b := BatchTimer{stripe: rand.Uint32() % uint32(len(r.stripes)), kind: Reads, start: time.Since(clockBase)}
	if mayWrite {
		b.kind = Writes
	}
	r.stripes[b.stripe].inFlight.Add(1)
	return b
}

// End records and returns the latency of a batch.
func (r *Recorder) End(b BatchTimer) time.Duration {
	latency := time.Since(clockBase) - b.start
	s := &r.stripes[b.stripe]
	s.counts[b.kind][Slot(latency)].Add(1)
	s.inFlight.Add(-1)
	return latency
}

// Observe records n operations that the caller has timed. Callers that run concurrently should pass
// different stripes.
func (r *Recorder) Observe(stripe uint32, kind BatchKind, latency time.Duration, n int) {
	r.stripes[stripe%uint32(len(r.stripes))].counts[kind][Slot(latency)].Add(uint32(n))
}

// InFlight returns the number of batches that have started but not ended.
func (r *Recorder) InFlight() (n int64) {
	for s := range r.stripes {
		n += r.stripes[s].inFlight.Load()
	}
	return n
}

// Snapshot returns the histogram of one kind of batch since the start. The counts wrap around, which
// does not affect the difference between two snapshots.
func (r *Recorder) Snapshot(k BatchKind) (out Distribution) {
	for s := range r.stripes {
		for i := range out {
			out[i] += r.stripes[s].counts[k][i].Load()
		}
	}
	return out
}

// Slot returns the histogram slot that counts a latency.
func Slot(latency time.Duration) int {
	v := uint64(max(latency, 0)) >> slotShift
	if v < 8 {
		return int(v)
	}
	octave := bits.Len64(v) - 4 // v>>octave keeps the top four bits, so it is between 8 and 15
	return min(8*octave+int(v>>octave), Slots-1)
}

func slotMidpoint(slot int) time.Duration {
	if slot < 8 {
		return time.Duration(2*slot+1) << (slotShift - 1)
	}
	octave := slot/8 - 1
	return time.Duration(2*(slot%8+8)+1) << (octave + slotShift - 1)
}

// Distribution counts batches by latency slot.
type Distribution [Slots]uint32

// Since returns the batches counted after an earlier snapshot.
func (h *Distribution) Since(earlier *Distribution) (out Distribution) {
	for i := range h {
		out[i] = h[i] - earlier[i]
	}
	return out
}

// Count returns the number of batches.
func (h *Distribution) Count() (n int) {
	for _, c := range h {
		n += int(c)
	}
	return n
}

// P99 returns the 99th percentile latency, or the maximum for fewer than 100 batches.
func (h *Distribution) P99() time.Duration { return P99(h[:]) }

// P99 is Distribution.P99 for counts by slot, which may be weighted.
func P99[N uint32 | float64](counts []N) time.Duration {
	var total, above float64
	for _, n := range counts {
		total += float64(n)
	}
	for i := len(counts) - 1; i > 0; i-- {
		above += float64(counts[i])
		if above > total/100 {
			return slotMidpoint(i)
		}
	}
	return slotMidpoint(0)
}
