package throttle

import (
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// kind tells reads from writes.
type kind int

const (
	reads kind = iota
	writes
	kinds
)

// Latencies counts how long clients' batches took. The zero value is ready, and
// is safe for concurrent use.
type Latencies struct {
	stripes [8]struct { // cores would fight for one
		open   atomic.Int64
		counts [kinds][slots]atomic.Uint32
	}
}

const (
	// slots are as wide as an eighth of what they begin with, and the first as unit.
	slots = 8 * 22
	unit  = 10 // 2^10 ns: a microsecond, or so
)

// BatchTimer is one that has begun.
type BatchTimer struct {
	stripe uint32
	kind   kind
	began  time.Duration // since base
}

// base is there because to tell a time by it takes one look at a clock, and to tell the date two.
var base = time.Now()

// Start notes that a batch has begun, which may write something.
func (l *Latencies) Start(mayWrite bool) BatchTimer {
	b := BatchTimer{stripe: rand.Uint32() % uint32(len(l.stripes)), kind: reads, began: time.Since(base)}
	if mayWrite {
		b.kind = writes
	}
	l.stripes[b.stripe].open.Add(1)
	return b
}

// End counts how long a batch took, and tells it.
func (l *Latencies) End(b BatchTimer) time.Duration {
	s, took := &l.stripes[b.stripe], time.Since(base)-b.began
	s.counts[b.kind][slot(took)].Add(1)
	s.open.Add(-1)
	return took
}

// open is how many batches have begun and not ended.
func (l *Latencies) open() (n int64) {
	for s := range l.stripes {
		n += l.stripes[s].open.Load()
	}
	return n
}

func slot(took time.Duration) int {
	v := uint64(max(took, 0)) >> unit
	if v < 8 {
		return int(v)
	}
	octave := bits.Len64(v) - 4
	return min(8*octave+int(v>>octave), slots-1)
}

// within is the middle of what a slot counts.
func within(slot int) time.Duration {
	if slot < 8 {
		return time.Duration(2*slot+1) << (unit - 1)
	}
	octave := slot/8 - 1
	return time.Duration(2*(slot%8+8)+1) << (octave + unit - 1)
}

// tally is how many batches took how long.
type tally [slots]uint32

// all is what was counted of a kind since the start. It wraps around, as what is taken from
// it does.
func (l *Latencies) all(k kind) (out tally) {
	for s := range l.stripes {
		for i := range out {
			out[i] += l.stripes[s].counts[k][i].Load()
		}
	}
	return out
}

// since is what has been counted since an earlier tally.
func (t *tally) since(before *tally) (out tally) {
	for i := range t {
		out[i] = t[i] - before[i]
	}
	return out
}

func (t *tally) count() (n int) {
	for _, c := range t {
		n += int(c)
	}
	return n
}

// slowest is how long the hundredth part that took longest took at least; of fewer
// than a hundred, the longest.
func (t *tally) slowest() time.Duration { return p99(t[:]) }

func p99[N uint32 | float64](counts []N) time.Duration {
	var all, above float64
	for _, n := range counts {
		all += float64(n)
	}
	for i := len(counts) - 1; i > 0; i-- {
		if above += float64(counts[i]); above > all/100 {
			return within(i)
		}
	}
	return within(0)
}
