package activity

import (
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// BatchKind distinguishes read-only batches from batches that may write.
type BatchKind int

// The kinds of batch, and their number.
const (
	Reads BatchKind = iota
	Writes
	BatchKinds
)

// Latencies records the latency of client batches. The zero value is ready to use, and it is safe
// for concurrent use.
type Latencies struct {
	stripes [8]struct { // several stripes avoid contention between cores
		inFlight atomic.Int64
		counts   [BatchKinds][LatencySlots]atomic.Uint32
	}
}

const (
	// LatencySlots is the number of histogram slots. Each power of two is split into eight slots.
	LatencySlots = 8 * 22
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
func (l *Latencies) Start(mayWrite bool) BatchTimer {
	b := BatchTimer{stripe: rand.Uint32() % uint32(len(l.stripes)), kind: Reads, start: time.Since(clockBase)}
	if mayWrite {
		b.kind = Writes
	}
	l.stripes[b.stripe].inFlight.Add(1)
	return b
}

// End records and returns the latency of a batch.
func (l *Latencies) End(b BatchTimer) time.Duration {
	s, latency := &l.stripes[b.stripe], time.Since(clockBase)-b.start
	s.counts[b.kind][LatencySlot(latency)].Add(1)
	s.inFlight.Add(-1)
	return latency
}

// InFlight returns the number of batches that have started but not ended.
func (l *Latencies) InFlight() (n int64) {
	for s := range l.stripes {
		n += l.stripes[s].inFlight.Load()
	}
	return n
}

// Snapshot returns the histogram of one kind of batch since the start. The counts wrap around, which
// does not affect the difference between two snapshots.
func (l *Latencies) Snapshot(k BatchKind) (out Histogram) {
	for s := range l.stripes {
		for i := range out {
			out[i] += l.stripes[s].counts[k][i].Load()
		}
	}
	return out
}

// LatencySlot returns the histogram slot that counts a latency.
func LatencySlot(latency time.Duration) int {
	v := uint64(max(latency, 0)) >> slotShift
	if v < 8 {
		return int(v)
	}
	octave := bits.Len64(v) - 4
	return min(8*octave+int(v>>octave), LatencySlots-1)
}

func slotMidpoint(slot int) time.Duration {
	if slot < 8 {
		return time.Duration(2*slot+1) << (slotShift - 1)
	}
	octave := slot/8 - 1
	return time.Duration(2*(slot%8+8)+1) << (octave + slotShift - 1)
}

// Histogram counts batches by latency slot.
type Histogram [LatencySlots]uint32

// Since returns the batches counted after an earlier snapshot.
func (h *Histogram) Since(earlier *Histogram) (out Histogram) {
	for i := range h {
		out[i] = h[i] - earlier[i]
	}
	return out
}

// Count returns the number of batches.
func (h *Histogram) Count() (n int) {
	for _, c := range h {
		n += int(c)
	}
	return n
}

// P99 returns the 99th percentile latency, or the maximum for fewer than 100 batches.
func (h *Histogram) P99() time.Duration { return P99(h[:]) }

// P99 is Histogram.P99 for counts by slot, which may be weighted.
func P99[N uint32 | float64](counts []N) time.Duration {
	var total, above float64
	for _, n := range counts {
		total += float64(n)
	}
	for i := len(counts) - 1; i > 0; i-- {
		if above += float64(counts[i]); above > total/100 {
			return slotMidpoint(i)
		}
	}
	return slotMidpoint(0)
}
