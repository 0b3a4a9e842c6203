// Package throttle says how fast data may be copied in the background: as fast as it goes
// while nobody waits, and else so fast that clients hardly notice. See
// docs/decisions/pacing.md.
package throttle

import (
	"time"

	"unkai/internal/activity"
)

const (
	// Clients' p99 may double. The rate falls before it has, since that is seen late.
	fallAbove = 1.6
	riseBelow = 1.3
	// minRate is how many bytes a second are copied however long clients wait, and slowRate
	// that for slowFor after a receiver was slow. minRate must not be above what a node has in
	// flight for a second, or a link could be saturated and never count as slow.
	minRate  = 2 << 20
	slowRate = 256 << 10
	slowFor  = 5 * time.Minute
	// startRate is where slow start begins.
	startRate = 4 << 20
	// lately is for how long news of a receiver counts.
	lately = 3 * time.Second
	// Fewer than fewBatches in a sample are no load.
	fewBatches = 20
)

// sample is what happened in one interval.
type sample struct {
	lasted  time.Duration
	batches [activity.BatchKinds]activity.Histogram // of clients, that have ended
	waiting bool                                    // some have not
	copying bool                                    // on this node or another
	job     bool                                    // buckets are what is copied
	speed   float64                                 // bytes a second that this node copied
	remote  float64                                 // the highest latency ratio of a receiver; 0: none told any
	slow    bool                                    // a receiver took long for a message, or refused it
}

func (s *sample) count() int {
	return s.batches[activity.Reads].Count() + s.batches[activity.Writes].Count()
}

// limit finds the copy rate by slow start, additive increase and multiplicative decrease.
// It has no clock and no lock. The zero value is ready.
type limit struct {
	rate float64 // bytes a second; 0: unlimited
	step float64 // by which it rises; 0: slow start

	clients bool
	// Reads and writes are judged apart: they differ several times over, and their mix changes
	// with a job, during which gateways read by way of coordinators.
	tails  [activity.BatchKinds]tail
	own    float64 // the higher of their ratios; 0: unknown
	remote float64 // that of receivers

	remoteAge time.Duration
	slowLeft  time.Duration // of slowFor
}

// update adjusts the rate to a sample.
func (l *limit) update(s *sample) {
	l.slowLeft = max(0, l.slowLeft-s.lasted)
	if l.remoteAge += s.lasted; s.remote > 0 || l.remoteAge > lately {
		l.remote, l.remoteAge = s.remote, 0
	}
	now := max(l.measure(s), s.remote)
	switch {
	case s.slow && l.slowLeft <= slowFor-patience: // not again for what was in flight
		l.slowLeft = slowFor
		l.cut(s.speed, 0.5)
	case !l.clients && l.remote == 0:
		if !l.slow() {
			l.rate = 0
		}
	case !s.copying || l.rate == 0:
		l.rate, l.step = startRate, 0
	case now > fallAbove && s.speed > 0:
		l.cut(s.speed, min(max(fallAbove/now, 0.5), 0.85))
	case now == 0 || l.ratio() >= riseBelow || l.slow():
	case s.speed < l.rate/2: // something else holds the copy
	case l.step == 0:
		l.rate *= 1.5
	default:
		l.rate += l.step
	}
}

// measure notes what this node's clients waited, and returns what tail.add does.
func (l *limit) measure(s *sample) (now float64) {
	l.clients = s.count() >= fewBatches || l.clients && s.waiting // also if none gets an answer
	l.own = 0
	for k := range activity.BatchKinds {
		now = max(now, l.tails[k].add(s, k, l.rate))
		l.own = max(l.own, l.tails[k].ratio)
	}
	return now
}

// cut lowers the rate to a part of what is used of it.
func (l *limit) cut(used, part float64) {
	if l.rate > 0 {
		used = min(l.rate, max(used, l.rate/2))
	}
	floor := float64(minRate)
	if l.slowLeft > 0 {
		floor = slowRate
	}
	l.rate = max(floor, used*part)
	l.step = l.rate / 24
}

// ratio is the higher latency ratio of this node's clients and the receivers'; 0: unknown.
func (l *limit) ratio() float64 { return max(l.own, l.remote) }

// slow reports whether a receiver was slow lately.
func (l *limit) slow() bool { return l.slowLeft > slowFor-lately }
