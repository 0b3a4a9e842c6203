package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// A write that replaces a counter, and a flush that hides one, remove the increments that they have observed. The
// record's context keeps each removal until the watermark shows that no concurrent increment can still arrive.
//
// Invariant: the versions of a record reflect the removals in its context. A removal can thus be dropped without
// changing a value, and it matters to a digest only through the versions that it has revised.

// Removal is the removed prefix of a [Lane]. Seat and First identify the lane by its first dot. Prefix has the counter
// of the last removed increment (Last), and the sum of the increments up to it.
type Removal struct {
	Seat  kv.Seat
	First uint64
	Prefix
	// Until is the dot of the removal, or a later one. The context drops the removal when its watermark covers Until.
	Until Dot
}

// Removals is a list that is sorted by (Seat, First). No removal lies within another.
type Removals []Removal

// maxRemovals limits the removals of a context. Beyond it, the oldest are dropped. A concurrent increment of such a
// lane would restore its removed increments.
const maxRemovals = 4 * maxLanes

func compareRemovals(a, b Removal) int {
	return cmp.Or(cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.First, b.First))
}

// removalOf returns the removal of all increments of a lane.
func removalOf(l Lane, until Dot) Removal { return Removal{l.Seat, l.First, l.Added, until} }

// union returns the removals of both lists. others need not be sorted.
func (all Removals) union(others []Removal) Removals {
	if len(others) == 0 || slices.Equal(all, others) {
		return all
	}
	sorted := slices.Concat(all, others)
	slices.SortFunc(sorted, compareRemovals)
	out := sorted[:0]
	for _, m := range sorted {
		n := len(out)
		followsSameSeat := n > 0 && out[n-1].Seat == m.Seat
		switch {
		case followsSameSeat && m.First == out[n-1].First:
			out[n-1].Prefix = laterPrefix(out[n-1].Prefix, m.Prefix)
		case followsSameSeat && m.Last <= out[n-1].Last: // The previous lane has absorbed it (Lanes.compact)
		default:
			out = append(out, m)
			continue
		}
		out[n-1].Until = max(out[n-1].Until, m.Until)
	}
	if len(out) > maxRemovals {
		slices.SortStableFunc(out, func(a, b Removal) int { return cmp.Compare(b.Until, a.Until) })
		out = out[:maxRemovals]
		slices.SortFunc(out, compareRemovals)
	}
	return out
}

// above omits the removals that w covers.
func (all Removals) above(w kv.Watermark) Removals {
	return omitCovered(all, func(m Removal) bool { return w.Covers(m.Until) })
}

// findLast returns the seat's last removal that starts at or before a counter, or nil.
func (all Removals) findLast(seat kv.Seat, counter uint64) *Removal {
	i, found := slices.BinarySearchFunc(all, Removal{Seat: seat, First: counter}, compareRemovals)
	if !found {
		i--
	}
	if i < 0 || all[i].Seat != seat {
		return nil
	}
	return &all[i]
}

// applyToLane returns l without its removed increments. It returns false if none remains.
func (all Removals) applyToLane(l Lane) (_ Lane, isLive bool) {
	if m := all.findLast(l.Seat, l.Added.Last); m != nil && m.Last >= l.Added.Last {
		return l, false
	}
	if m := all.findLast(l.Seat, l.First); m != nil && m.First == l.First {
		l.Removed = laterPrefix(l.Removed, m.Prefix)
	}
	return l, true
}

// applyTo returns the lanes without their removed increments, and reports whether there were any.
func (all Removals) applyTo(lanes Lanes) (_ Lanes, changed bool) {
	isAffected := func(l Lane) bool {
		after, isLive := all.applyToLane(l)
		return !isLive || after != l
	}
	if len(all) == 0 || !slices.ContainsFunc(lanes, isAffected) {
		return lanes, false
	}
	var out Lanes
	for _, l := range lanes {
		if after, isLive := all.applyToLane(l); isLive {
			out = append(out, after)
		}
	}
	return out, true
}

// reviseCounters applies the context's removals to the versions. isStartRemoved reports whether a removal has observed
// a counter's Start.
func (r *Record) reviseCounters(isStartRemoved func(*Counter) bool) {
	isCopy := false
	for i := range r.Versions {
		c := r.Versions[i].Counter
		if c == nil {
			continue
		}
		lanes, changed := r.Seen.Removals.applyTo(c.Lanes)
		losesStart := c.Start != 0 && isStartRemoved(c)
		if !changed && !losesStart {
			continue
		}
		revised := *c
		revised.Lanes = lanes
		if losesStart {
			revised.Start = 0
		}
		if !isCopy {
			r.Versions, isCopy = slices.Clone(r.Versions), true
		}
		r.Versions[i] = r.Versions[i].withRevision(revised)
	}
}

// hasRemovedStart reports whether the record has seen the start of a counter, and holds nothing that continues it.
func (r *Record) hasRemovedStart(c *Counter) bool { return r.Seen.Has(c.Start) && !r.holdsStart(c) }

// holdsStart reports whether the record has the plain number with which c has started, or a counter with that start.
func (r *Record) holdsStart(c *Counter) bool {
	for i := range r.Versions {
		switch v := &r.Versions[i]; {
		case v.Legacy != nil: // It does not record its start
			if v.storedCounter().hasSameFirstValue(c) {
				return true
			}
		case v.Counter != nil:
			if v.Counter.Start == c.Start {
				return true
			}
		case v.ValueDot == c.Start:
			return true
		}
	}
	return false
}

// continuesCounter reports whether the record has a counter that includes the first value of v or one of its live
// increments. Increments have then replaced the value of v, but no removal has.
func (r *Record) continuesCounter(v *Version) bool {
	c := v.asCounter()
	if c == nil {
		return false
	}
	return (c.Start != 0 && r.holdsStart(c)) || slices.ContainsFunc(c.Lanes, r.holdsLane)
}

// holdsLane reports whether a version has one of the lane's live increments.
func (r *Record) holdsLane(l Lane) bool {
	return slices.ContainsFunc(r.Versions, func(v Version) bool {
		c := v.storedCounter()
		return c != nil && c.Lanes.overlaps(l)
	})
}

// hasRemovedLane reports whether the record has seen a lane's increments, and holds none of them.
func (r *Record) hasRemovedLane(l Lane) bool {
	return r.Seen.Has(kv.MakeBallot(l.Added.Last, l.Seat)) && !r.holdsLane(l)
}

// withoutFlushed removes the counters that the flush hides, in r and among the versions that r has replaced. Those of r
// become tombstones.
func (r Record) withoutFlushed(flush Flush, replaced []Version, until Dot) Record {
	var removals []Removal
	var starts []Dot
	for _, v := range slices.Concat(r.Versions, replaced) {
		if !flush.Hides(&v) {
			continue
		}
		starts = append(starts, v.ValueDot)
		c := v.asCounter()
		if c == nil {
			continue
		}
		starts = append(starts, c.Start)
		for _, l := range c.Lanes {
			removals = append(removals, removalOf(l, until))
		}
		// A number without increments gets an empty removal. It keeps Purge from dropping the record, whose context
		// shows that the start was removed.
		if len(c.Lanes) == 0 {
			n := v.ValueDot.Counter()
			removals = append(removals, Removal{v.ValueDot.Seat(), n, Prefix{Last: n}, until})
		}
	}
	if len(starts) == 0 {
		return r
	}
	r.Versions = slices.Clone(r.Versions)
	for i := range r.Versions {
		if v := &r.Versions[i]; flush.hidesNumber(v) {
			removals = append(removals, convertRemoval(v.LegacyRemoval, until)...)
			*v = v.asTombstone()
		}
	}
	r.Seen.Removals = r.Seen.Removals.union(removals)
	r.reviseCounters(func(c *Counter) bool { return slices.Contains(starts, c.Start) })
	r.Seen.Removals = r.Seen.Removals.above(r.Seen.Watermark)
	return r
}

// hidesNumber reports whether the flush hides a version that withoutFlushed must strip.
func (f Flush) hidesNumber(v *Version) bool {
	return f.Hides(v) && (v.LegacyRemoval != nil || v.asCounter() != nil)
}

// removalDot returns Removal.Until for a flush, which has no dot of its own. promised is the highest watermark that
// this node has stored or promised. A higher one needs new promises, which a node that has missed the flush grants
// only after it has delivered its late writes.
func (f Flush) removalDot(r *Record, promised kv.Watermark) Dot {
	if f.Late.IsZero() {
		return r.MaxDot()
	}
	return kv.MakeBallot(max(r.Seen.MaxCounter(), promised.Counter)+1, 0)
}

// RemoveFlushed turns the numbers that the flush hides into tombstones and removals, and reports whether there were
// any. promised is the highest watermark that this node has stored or promised for the bucket.
func (r Record) RemoveFlushed(flush Flush, promised kv.Watermark) (Record, bool) {
	isHiddenNumber := func(v Version) bool { return flush.hidesNumber(&v) }
	isVisibleLegacy := func(v Version) bool { return v.isLegacy() && !flush.Hides(&v) }
	needsRemovals := r.HasCounters() || !flush.Late.IsZero()
	if !needsRemovals || !slices.ContainsFunc(r.Versions, isHiddenNumber) {
		return r, false
	}
	if slices.ContainsFunc(r.Versions, isVisibleLegacy) {
		return r, false // Its value depends on the legacy format until a write converts it
	}
	return r.withoutFlushed(flush, nil, flush.removalDot(&r, promised)), true
}

// minSurplus is the number of removals and ended lanes from which a record needs a watermark round. Only tombstones
// start such rounds otherwise.
const minSurplus = 16

// AwaitedCounter returns the counter that the watermark must reach before the record's removals can be dropped and its
// lanes compacted, or 0. It ignores a few of them if the record has a value.
func (r *Record) AwaitedCounter() (counter uint64) {
	surplus, hasValue := len(r.Seen.Removals), false
	for i := range r.Seen.Removals {
		counter = max(counter, r.Seen.Removals[i].Until.Counter())
	}
	for i := range r.Versions {
		v := &r.Versions[i]
		hasValue = hasValue || !v.Tombstone
		if v.Counter == nil {
			continue
		}
		for k, lanes := 1, v.Counter.Lanes; k < len(lanes); k++ {
			if lanes.isBetweenOwn(k) && !lanes.canCombine(k, r.Seen.Watermark) {
				surplus++
				counter = max(counter, lanes[k+1].First)
			}
		}
	}
	if hasValue && surplus < minSurplus {
		return 0
	}
	return counter
}
