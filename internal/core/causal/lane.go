package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// Lane is one proposer's unbroken sequence of increments. A decrement is a negative increment, and the creation of a
// counter is an increment by 0. The first dot names the lane.
//
// A lane only grows at its end, and a record that has one of its increments has all earlier ones. Two prefixes
// therefore describe what any record knows of it. The increments between Removed and Added are the lane's live ones.
type Lane struct {
	Seat           kv.Seat
	First          uint64 // The counter of the first dot
	Added, Removed Prefix
}

// Prefix is the increments from the start of a lane up to a dot. The zero Prefix is empty.
type Prefix struct {
	Last uint64 // The counter of that dot
	// Sum may wrap around, because a lane outlives resets. The difference of a lane's two sums does not.
	Sum int64
}

// laterPrefix returns the longer of two prefixes of a lane. Prefixes of one length are equal, unless legacy counters
// have disagreed. The comparison of the sums keeps the result independent of the order even then.
func laterPrefix(a, b Prefix) Prefix {
	if cmp.Or(cmp.Compare(a.Last, b.Last), cmp.Compare(a.Sum, b.Sum)) < 0 {
		return b
	}
	return a
}

func (l *Lane) liveSum() int64 { return l.Added.Sum - l.Removed.Sum }

// firstLive returns a lower bound on the counters of the live increments.
func (l *Lane) firstLive() uint64 { return max(l.First, l.Removed.Last+1) }

func compareLanes(a, b Lane) int {
	return cmp.Or(cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.First, b.First))
}

// Lanes is a list of lanes with live increments, sorted by (Seat, First). None lies within another.
type Lanes []Lane

// Join returns the lanes that have each increment and each removal of both lists. It is commutative and idempotent,
// and it is associative on the versions of a record.
func (all Lanes) Join(others Lanes) Lanes {
	switch {
	case len(others) == 0, slices.Equal(all, others):
		return all
	case len(all) == 0:
		return others
	}
	return normalizeLanes(slices.Concat(all, others))
}

// normalizeLanes turns any list into Lanes, in place. It first joins the lanes of the same name. If one lane then spans
// all live increments of a neighbor with the same seat, only that lane remains.
func normalizeLanes(all []Lane) Lanes {
	slices.SortFunc(all, compareLanes)
	joined := all[:0]
	for _, l := range all {
		n := len(joined)
		if n == 0 || compareLanes(joined[n-1], l) != 0 {
			joined = append(joined, l)
			continue
		}
		joined[n-1].Added = laterPrefix(joined[n-1].Added, l.Added)
		joined[n-1].Removed = laterPrefix(joined[n-1].Removed, l.Removed)
	}
	out := joined[:0]
	for _, l := range joined {
		n := len(out)
		followsSameSeat := n > 0 && out[n-1].Seat == l.Seat
		switch {
		case followsSameSeat && l.Added.Last <= out[n-1].Added.Last: // The previous lane has absorbed it (compact)
		case followsSameSeat && l.First <= out[n-1].firstLive(): // A legacy counter has cut off the removed prefix
			out[n-1] = l
		default:
			out = append(out, l)
		}
	}
	return out
}

// findOverlap returns the index of the last lane that has a live increment in common with l.
func (all Lanes) findOverlap(l *Lane) (int, bool) {
	i, _ := slices.BinarySearchFunc(all, Lane{Seat: l.Seat, First: l.Added.Last + 1}, compareLanes)
	if i == 0 {
		return 0, false
	}
	other := &all[i-1]
	return i - 1, other.Seat == l.Seat && other.firstLive() <= l.Added.Last && l.firstLive() <= other.Added.Last
}

func (all Lanes) overlaps(l Lane) bool {
	_, ok := all.findOverlap(&l)
	return ok
}

// compact combines each seat's lanes that have ended below the watermark. The lanes must be those of a record's
// only version.
//
// A lane has ended once the watermark covers the start of its seat's next lane. Every replica then has all of its
// increments, and every removal that has observed only some. A later removal therefore observes all of the combined
// lanes or none. The result keeps the first lane's name, so it is a longer version of that lane.
func (all Lanes) compact(w kv.Watermark) Lanes {
	first := 1
	for first < len(all) && !all.canCombine(first, w) {
		first++
	}
	if first >= len(all) {
		return all
	}
	out := slices.Clone(all[:first])
	for i := first; i < len(all); i++ {
		previous := &out[len(out)-1]
		if !all.canCombine(i, w) || sumOverflows(previous.liveSum(), all[i].liveSum()) {
			out = append(out, all[i])
			continue
		}
		previous.Added = Prefix{all[i].Added.Last, previous.Added.Sum + all[i].liveSum()}
	}
	return out
}

// canCombine reports whether lane i has ended below the watermark, and follows another lane of its seat.
func (all Lanes) canCombine(i int, w kv.Watermark) bool {
	return all.isBetweenOwn(i) && all[i+1].First <= coveredCounter(w, all[i].Seat)
}

// isBetweenOwn reports whether lane i is neither the first nor the last of its seat.
func (all Lanes) isBetweenOwn(i int) bool {
	return i > 0 && i+1 < len(all) && all[i-1].Seat == all[i+1].Seat
}

func sumOverflows(a, b int64) bool { return (a+b < a) != (b < 0) }
