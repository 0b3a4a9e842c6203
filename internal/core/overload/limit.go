// Package overload adapts a limit on the work in flight to its latency. See docs/decisions/admission.md.
package overload

// Micros is a duration, or a time on a monotonic clock, in microseconds.
type Micros = int64

// The range of a Limit. One unit is the work of one small operation.
const (
	MinUnits     = 64
	InitialUnits = 128
	MaxUnits     = 64 << 10
)

// maxQueueing is how long admitted work may wait in the queues of connections, CPUs and disks. It is
// well below the timeouts between replicas, and covers two periods of a CPU quota.
const maxQueueing Micros = 200_000

// Limit grows while admitted work is fast, and shrinks while that work queues. Use NewLimit.
type Limit struct {
	scale int64
	// maxBase limits the part of base that distance does not explain. A limit at its minimum cannot tell
	// slow disks from the queueing that other processes cause, so they would raise each other's latency.
	maxBase Micros
	units   int64
	// base is the latency without queueing, which distance and the disks cause.
	base     Micros
	lastMean Micros // The latency in the previous window

	window window
}

// window sums the samples since the last adjustment.
type window struct {
	start     Micros
	work      int64
	totalTime Micros // Weighted by work
}

// NewLimit returns a limit whose minimum, initial value and queueing are multiplied by scale.
// It accepts a fifth of the request timeout as the latency of slow disks.
func NewLimit(scale int64, timeout Micros) Limit {
	return Limit{scale: scale, maxBase: timeout / 5, units: scale * InitialUnits}
}

// Units returns the current limit.
func (l *Limit) Units() int64 { return l.units }

// Sample describes work that has completed.
type Sample struct {
	Start      Micros
	End        Micros
	Units      int64
	InFlight   int64  // The other units in flight at the start
	Distance   Micros // The latency that round trips to other data centers explain
	HasWaiters bool
}

// Record adapts the limit to a sample.
func (l *Limit) Record(s Sample) {
	latency := s.End - s.Start
	minUnits := l.scale * MinUnits
	target := l.scale*maxQueueing + max(l.base, s.Distance*3/2)
	growBelow := target - l.scale*maxQueueing/2
	if !s.HasWaiters { // Only a clearly fast lane gets headroom
		growBelow = l.scale*maxQueueing/4 + s.Distance*3/2
	}
	if s.InFlight+s.Units > l.units/2 && max(latency, l.lastMean) < growBelow {
		l.units = min(l.units+s.Units, MaxUnits) // Doubles in each round trip
	}
	w := &l.window
	if s.Start < w.start { // It was admitted under an earlier limit
		return
	}
	w.work += s.Units
	w.totalTime += latency * s.Units
	// The fast requests of a window end first, so it must last long enough to include the slow ones.
	mean := w.totalTime / w.work
	if s.End-w.start < max(2*target, mean*3/2) {
		return
	}
	switch {
	case l.units == minUnits && min(mean, l.lastMean) > l.base: // Less work would not be faster
		l.base += (min(mean, l.lastMean, l.maxBase+s.Distance) - l.base) / 4 // Slowly, because a pause looks the same
	case mean > target:
		l.units = max(l.units*target/min(mean, 4*target), minUnits)
	case mean < l.base:
		l.base -= (l.base - mean) / 4
	}
	l.lastMean = mean
	l.window = window{start: s.End}
}

// Relax moves an unused limit toward InitialUnits, because the next load may be of another kind.
func (l *Limit) Relax(now Micros) {
	l.units = max(l.units/2, l.scale*InitialUnits)
	l.base = l.base * 7 / 8
	l.lastMean = 0
	l.window = window{start: now}
}
