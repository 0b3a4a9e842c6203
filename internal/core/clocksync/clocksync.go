// Package clocksync decides what time it is in a cluster in which a minority of the system
// clocks may be wrong. See docs/decisions/deletes-and-expiration.md#cluster-time.
//
// Every clock is described by its offset from the local monotonic clock, in milliseconds. An
// offset stays valid while time passes, and when the local system clock jumps.
package clocksync

import (
	"cmp"
	"slices"

	"unkai/internal/base/sliceutil"
)

const (
	// Tolerance is the largest difference between two clocks that still agree, in milliseconds.
	Tolerance = 500
	// jitter is the largest change that is ignored as measurement noise.
	jitter = 10
	// rounding is the error that comes from reading clocks in whole milliseconds.
	rounding = 2
)

// Interval contains an offset that is not known exactly.
type Interval struct{ Lo, Hi int64 }

// Point returns the interval that contains only offset.
func Point(offset int64) Interval { return Interval{offset, offset} }

// Gap returns how far i is ahead of other (positive) or behind it (negative). It is 0 if they overlap.
func (i Interval) Gap(other Interval) int64 { return max(i.Lo-other.Hi, 0) + min(i.Hi-other.Lo, 0) }

// Agrees reports whether the two clocks may be within Tolerance of each other.
func (i Interval) Agrees(other Interval) bool { return abs(i.Gap(other)) <= Tolerance }

// IsPrecise reports whether the middle of the interval agrees with both ends.
func (i Interval) IsPrecise() bool { return i.Hi-i.Lo <= 2*Tolerance }

// Refine combines i with a newer measurement of the same clock. If they contradict each other,
// the clock has changed and the newer one replaces i.
func (i Interval) Refine(newer Interval) Interval {
	if i.Gap(newer) != 0 {
		return newer
	}
	return Interval{max(i.Lo, newer.Lo), min(i.Hi, newer.Hi)}
}

func (i Interval) midpoint() int64 { return i.Lo + (i.Hi-i.Lo)/2 }

// pickOffset returns the offset within i that is nearest to a reference. Measurement noise thus does
// not move the time. If the reference is far off, it returns the middle.
func (i Interval) pickOffset(reference int64) int64 {
	switch gap := i.Gap(Point(reference)); {
	case abs(gap) <= rounding:
		return reference
	case abs(gap) <= Tolerance:
		return reference + gap
	}
	return i.midpoint()
}

func abs(n int64) int64 { return max(n, -n) }

// Confidence says how much is known about the cluster time.
type Confidence uint8

const (
	// Unknown means that too few clocks were measured. Hi is the latest of them and Lo has no meaning.
	Unknown Confidence = iota
	// Bounded means that the time is within the interval, but the clocks disagree about where.
	Bounded
	// Verified means that a majority agreed on the time, now or earlier. The interval contains the
	// median clock, and is a point unless the node cannot tell which clock that is.
	Verified
)

// Estimate is what a process knows about the cluster time.
type Estimate struct {
	Interval
	Confidence Confidence
}

// Differs reports whether a change from e to other is a step rather than a small correction.
func (e Estimate) Differs(other Estimate) bool {
	return e.Confidence != other.Confidence || abs(e.Lo-other.Lo) > Tolerance || abs(e.Hi-other.Hi) > Tolerance
}

// Sample is a measurement of another node's clocks.
type Sample struct {
	MeasuredAt int64    // monotonic time at which the measurement started
	System     Interval // the node's system clock
	Cluster    Estimate // the node's estimate of the cluster time, widened by RoundTrip
	RoundTrip  int64
}

// State is the cluster time of one process. The zero value knows nothing.
type State struct {
	Estimate
	disputed   bool  // the samples contradict the verified time
	disputedAt int64 // monotonic time at which the dispute began
}

// Vote returns the next state of a node. own is its system clock, members is the number of nodes
// including this one (0 before it has joined), and samples has at most one entry per other node.
func (s State) Vote(now, own int64, members int, samples []Sample) State {
	next := estimateTime(s.Estimate, own, members, samples)
	if s.Confidence != Verified || !s.Differs(next) {
		return s.moveTo(next)
	}
	if members == 1 {
		return s // no other clock can confirm the jump
	}
	if !s.disputed {
		return State{s.Estimate, true, now}
	}
	// Only clocks that were measured during the dispute may step the time. Otherwise two clocks
	// that were wrong at different times would look like a majority.
	recent := slices.DeleteFunc(slices.Clone(samples), func(x Sample) bool { return x.MeasuredAt <= s.disputedAt })
	next = estimateTime(s.Estimate, own, members, recent)
	if s.Differs(next) {
		return State{Estimate: next}
	}
	return s
}

// Follow returns the next state of a gateway, which has no vote, after a node reported its estimate.
func (s State) Follow(own int64, node Sample) State {
	if s.Confidence == Verified {
		own = s.midpoint() // Otherwise each slow reply would move the time toward a wrong system clock
	}
	next := adoptEstimate(own, node)
	addsNothing := next.Confidence == Unknown || (next.Confidence == Bounded && s.Agrees(next.Interval))
	if s.Confidence == Verified && addsNothing {
		return s
	}
	return s.moveTo(next)
}

// moveTo returns the undisputed state with the estimate next. It ignores jitter in a verified time.
func (s State) moveTo(next Estimate) State {
	bothVerified := s.Confidence == Verified && next.Confidence == Verified
	if bothVerified && abs(s.Lo-next.Lo) <= jitter && abs(s.Hi-next.Hi) <= jitter {
		next = s.Estimate
	}
	return State{Estimate: next}
}

// estimateTime derives the cluster time from the clocks, and falls back on current without a
// majority.
func estimateTime(current Estimate, own int64, members int, samples []Sample) Estimate {
	clocks := []Interval{Point(own)}
	for _, s := range samples {
		clocks = append(clocks, s.System)
	}
	majority := members/2 + 1
	if members == 0 || len(clocks) < majority {
		earlier := holdOver(current, own, samples)
		if earlier.Confidence != Unknown {
			return earlier
		}
		return Estimate{Interval: Point(slices.MaxFunc(clocks, compareLo).Lo)}
	}
	bounds := findBounds(clocks, majority)
	if countAgreeing(clocks, own) >= majority || bounds.IsPrecise() {
		// If each node used its own clock, a TTL could shrink by the difference between two clocks.
		for i, c := range clocks {
			clocks[i] = Point(c.pickOffset(own))
		}
		return Estimate{findBounds(clocks, majority), Verified}
	}
	earlier := holdOver(current, own, samples)
	if earlier.Confidence != Unknown && earlier.Agrees(bounds) {
		return earlier
	}
	return Estimate{bounds, Bounded}
}

func compareLo(a, b Interval) int { return cmp.Compare(a.Lo, b.Lo) }

func countAgreeing(clocks []Interval, offset int64) int {
	return sliceutil.Count(clocks, func(c Interval) bool { return c.Agrees(Point(offset)) })
}

// findBounds returns the latest time that a majority of the clocks has reached and the earliest
// time that a majority has not passed. Every majority includes a correct clock, so the correct
// time lies between them. It reorders clocks.
func findBounds(clocks []Interval, majority int) Interval {
	slices.SortFunc(clocks, compareLo)
	lo := clocks[len(clocks)-majority].Lo
	slices.SortFunc(clocks, func(a, b Interval) int { return cmp.Compare(a.Hi, b.Hi) })
	return Interval{lo, clocks[majority-1].Hi}
}

// holdOver returns the time that an earlier majority verified, on this node or on another.
func holdOver(current Estimate, own int64, samples []Sample) Estimate {
	if current.Confidence == Verified {
		return current
	}
	isUnverified := func(s Sample) bool { return s.Cluster.Confidence != Verified }
	verified := slices.DeleteFunc(slices.Clone(samples), isUnverified)
	if len(verified) == 0 {
		return Estimate{}
	}
	slices.SortFunc(verified, func(a, b Sample) int { return compareLo(a.Cluster.Interval, b.Cluster.Interval) })
	return adoptEstimate(own, verified[(len(verified)-1)/2])
}

// adoptEstimate converts another node's estimate, which includes the measurement error, into a local one.
//
// The node read its clock at an unknown moment of the round trip. Its lower bound therefore lies somewhere in earliest,
// and its upper bound in latest. A verified estimate stays verified only if the round trip was short enough to pick a
// precise offset in each.
func adoptEstimate(reference int64, s Sample) Estimate {
	e := s.Cluster
	earliest, latest := Interval{e.Lo, e.Lo + s.RoundTrip}, Interval{e.Hi - s.RoundTrip, e.Hi}
	switch {
	case e.Confidence != Verified:
		return e
	case !earliest.IsPrecise():
		return Estimate{e.Interval, Bounded}
	}
	return Estimate{Interval{earliest.pickOffset(reference), latest.pickOffset(reference)}, Verified}
}
