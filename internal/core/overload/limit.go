// Package overload adapts a limit on the work in flight to its latency. See docs/decisions/admission.md.
//
// The target latency is what the disks and the distance explain, plus maxQueueing. The limit grows with each sample
// that is well below the target, but only while over half of the limit is in use. It shrinks if the mean latency
// over a window of time exceeds the target. AllowFor and Relax change the limit without a sample.
//
// Each limiter of package admission has one limit. That package supplies the base latency ([admission.Gate]).
package overload

// Micros is a duration, or a time on a monotonic clock, in microseconds.
type Micros = int64

// The range of a Limit. One unit is the work of one small operation.
// The minimum keeps work flowing at any latency. The maximum bounds the work in flight when a fast node slows
// down.
const (
	MinUnits = 128
	MaxUnits = 64 << 10
)

// maxQueueing is how long admitted work may wait in the queues of connections, CPUs and disks. It is
// well below the timeouts between replicas, and covers two periods of a CPU quota.
const maxQueueing Micros = 200_000

// Limit grows while admitted work is fast, and shrinks while that work queues. Use NewLimit.
type Limit struct {
	scale    int64 // Multiplies MinUnits and maxQueueing
	units    int64 // The current limit
	maxUnits int64
	lastMean Micros // The latency in the previous window

	window window
}

// window sums the samples since the last adjustment.
type window struct {
	start     Micros
	work      int64
	totalTime Micros // Weighted by work
}

// NewLimit returns a limit whose minimum and queueing are multiplied by scale.
// Record grows it to at most maxUnits. The limiter for forwarded requests has a larger scale, so that the limits of
// the senders take effect first.
func NewLimit(scale, maxUnits int64) Limit {
	return Limit{scale: scale, units: scale * MinUnits, maxUnits: min(max(maxUnits, scale*MinUnits), MaxUnits)}
}

// AllowFor raises the limit to at least scale times the sum of MinUnits and one unit per millisecond of base latency.
// With a scale of 1 and a base of 50 ms, that is 178 units. More work may be in flight, because work that waits for a
// disk or a distant node uses no CPU time, and shares the commit.
func (l *Limit) AllowFor(base Micros) { l.units = max(l.units, l.scale*(MinUnits+base/1000)) }

// Units returns the current limit.
func (l *Limit) Units() int64 { return l.units }

// Sample describes work that has completed.
type Sample struct {
	Start      Micros
	End        Micros
	Units      int64
	InFlight   int64  // The other units in flight at the start
	Base       Micros // The latency that the disks and the distance explain
	HasWaiters bool
}

// Record adapts the limit to a sample.
func (l *Limit) Record(s Sample) {
	latency := s.End - s.Start
	target := l.scale*maxQueueing + s.Base
	growBelow := target - l.scale*maxQueueing/2
	// If no request waits for admission, a higher limit would only be headroom. It then takes a lower latency to grow,
	// so that the limit does not rise during an overload.
	if !s.HasWaiters {
		growBelow -= l.scale * maxQueueing / 4
	}
	isLimitUsed := s.InFlight+s.Units > l.units/2
	if isLimitUsed && max(latency, l.lastMean) < growBelow {
		l.units = min(l.units+s.Units, l.maxUnits) // Doubles in each round trip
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
	if mean > target { // Shrink in proportion, to no less than a quarter
		l.units = max(l.units*target/min(mean, 4*target), l.scale*MinUnits)
	}
	l.lastMean = mean
	l.window = window{start: s.End}
}

// Relax moves an unused limit toward MinUnits, because the next load may be of another kind.
func (l *Limit) Relax(now Micros) {
	l.units = max(l.units/2, l.scale*MinUnits)
	l.lastMean = 0
	l.window = window{start: now}
}
