package causal

import (
	"cmp"
	"slices"

	"unkai"
	"unkai/internal/core/register"
)

// This file handles increments that are concurrent with the delete or flush of a number. For example, a client deletes
// a counter at 5 and creates it again at 0, while a partitioned node raises it to 7. The merged record reads as 2.

// Removal describes the counters that deletes and flushes have removed from a key. The tombstone holds it,
// and then the next number. If a partitioned node has continued such a counter, the increments that the
// removal lacks add up with that number.
type Removal struct {
	// Until is a ballot counter. Once the watermark reaches it, the replicas have all of those increments, and
	// the removal is no longer needed.
	Until   uint64
	Origins []Dot          // Sorted
	Entries []CounterEntry // Of all origins
}

// maxRemovedOrigins bounds the size of a Removal. A key that is removed more often before the watermark advances
// drops its earlier counters. Their late increments become siblings instead of adding up.
const maxRemovedOrigins = 64

// isNeeded reports whether the watermark has yet to pass the removal, which may be nil.
func (m *Removal) isNeeded(w unkai.Watermark) bool { return m != nil && m.Until > w.Counter }

// mergedWith returns the union of two removals, which may be nil. It returns o if that is too large.
func (m *Removal) mergedWith(o *Removal) *Removal {
	if m == nil || o == nil {
		return cmp.Or(m, o)
	}
	origins := slices.Concat(m.Origins, o.Origins)
	slices.Sort(origins)
	out := &Removal{
		Until: max(m.Until, o.Until), Origins: slices.Compact(origins), Entries: mergeEntries(m.Entries, o.Entries),
	}
	if len(out.Origins) > maxRemovedOrigins || len(out.Entries) > maxEntries {
		return o
	}
	return out
}

// withCounter adds c, which may be nil.
func (m *Removal) withCounter(c *Counter, until uint64) *Removal {
	if c == nil {
		return m
	}
	return m.mergedWith(&Removal{Until: until, Origins: []Dot{c.Origin}, Entries: c.Entries})
}

// subtractFrom returns the increments of c that were not removed.
// It omits the entry of startSeat, which records the counter's start time and adds nothing.
//
// An entry sums its seat's increments with the ballot counters First to Last, and grows at its end. A removed entry
// that overlaps it is therefore treated as its beginning. Nothing remains if the removed entry reaches as far.
func (m *Removal) subtractFrom(c *Counter) (rest []CounterEntry) {
	for _, e := range c.Entries {
		first := e.First
		for _, removed := range m.Entries {
			if removed.Seat == e.Seat && removed.Last >= first && removed.First <= e.Last {
				e.First = removed.Last + 1
				e.Sum -= removed.Sum
			}
		}
		if e.Seat != startSeat && e.First <= e.Last {
			rest = append(rest, e)
		}
	}
	return rest
}

// removalOf returns the removal that the tombstone of v must hold. v is a version that the flush hides.
func (f Flush) removalOf(v *Version) *Removal {
	if v.Tombstone || len(f.Late.Bounds) == 0 { // No node has missed the flush, or the feature level is too low
		return v.Removal
	}
	return v.Removal.withCounter(v.asCounter(), register.ClockCounter(f.Late.After))
}

// collectRemoval returns the removal for a delete of live, or for a write to an absent key.
func (env *Env) collectRemoval(r *Record, live []sibling) (m *Removal) {
	for i := range r.Versions {
		v := &r.Versions[i]
		earlier := v.Removal
		if env.Flush.Hides(v) {
			earlier = env.Flush.removalOf(v)
		}
		if earlier.isNeeded(r.Seen.Watermark) {
			m = m.mergedWith(earlier)
		}
	}
	for i := range live {
		m = m.withCounter(live[i].asCounter(), env.Dot.Counter())
	}
	return m
}

// canAbsorb reports whether the counter c of s may take over the concurrent increments of a removed one. It must not
// if the client may have reloaded c from a total that includes them. A first value counts as a fresh start if it is
// 0, 1 or the old first value, and the old counter has only moved away from it.
func (s *sibling) canAbsorb(c, old *Counter) bool {
	if !c.isMarked() {
		return true // The record keeps the value that it had in earlier releases
	}
	hasRisen, hasFallen := directions(slices.Concat(s.removal.Entries, old.Entries, s.removal.subtractFrom(old)))
	isUsualStart := c.Base <= 1 || c.Base == old.Base
	mayHaveRisenTo := hasRisen && (hasFallen || c.Base > old.Base)
	mayHaveFallenTo := hasFallen && c.Base < old.Base
	return isUsualStart && !mayHaveRisenTo && !mayHaveFallenTo && !s.restart.separates(c, old)
}

// absorbRemoved adds each continuation of a removed counter to the number that has replaced it.
// It iterates backward because it deletes the continuations from all.
//
// The number keeps its explicit index terms (formatNumber). It lists the old origin in absorbed, so that
// sibling.hasVersion matches the continuation's versions. It also takes the continuation's oldest dot. That dot
// need not be lower: by differing from newest.ValueDot, it marks a sum of several values (read.go).
func absorbRemoved(all []sibling) []sibling {
	for i := len(all) - 1; i >= 0; i-- {
		old := all[i].counter
		for j := range all {
			s := &all[j]
			if j == i || old == nil || s.removal == nil || !slices.Contains(s.removal.Origins, old.Origin) {
				continue
			}
			if c := s.asCounter(); c != nil && s.canAbsorb(c, old) {
				s.counter = c.mergedWith(&Counter{Entries: s.removal.subtractFrom(old)})
				s.item.Value = formatNumber(s.counter.total(), s.item.Value)
				s.absorbed = slices.Concat(s.absorbed, all[i].absorbed, []Dot{old.Origin})
				s.oldest = all[i].oldest
				all = slices.Delete(all, i, i+1)
				break
			}
		}
	}
	return all
}
