package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// This file reads the increments of a legacy counter (legacy_convert.go) that are concurrent with its delete or flush.

// LegacyRemoval describes the counters that deletes and flushes have removed from a key. It is stored in the key's
// tombstone, and passes to a new counter that replaces that tombstone.
//
// A partitioned node may have continued a removed counter. The increments that the removal lacks then add up with the
// new counter. For example, a client deletes a counter at 60 and starts it again at 0, while that node raises it to 67.
// The removal holds the increments up to 60, so the key reads as 7.
type LegacyRemoval struct {
	// Until is a ballot counter. Once the watermark reaches it, the replicas have all of those increments, and
	// the removal is no longer needed.
	Until   uint64
	Origins []Dot         // Sorted
	Entries []LegacyEntry // Of all origins
}

// maxRemovedOrigins bounds the size of a LegacyRemoval. A key that is removed more often before the watermark advances
// drops its earlier counters. Their late increments become siblings instead of adding up.
const maxRemovedOrigins = 64

// isNeeded reports whether the watermark has yet to pass the removal, which may be nil.
func (m *LegacyRemoval) isNeeded(w kv.Watermark) bool { return m != nil && m.Until > w.Counter }

// mergedWith returns the union of two removals, which may be nil. It returns o if that is too large.
func (m *LegacyRemoval) mergedWith(o *LegacyRemoval) *LegacyRemoval {
	if m == nil || o == nil {
		return cmp.Or(m, o)
	}
	origins := slices.Concat(m.Origins, o.Origins)
	slices.Sort(origins)
	out := &LegacyRemoval{
		Until: max(m.Until, o.Until), Origins: slices.Compact(origins), Entries: mergeEntries(m.Entries, o.Entries),
	}
	if len(out.Origins) > maxRemovedOrigins || len(out.Entries) > maxEntries {
		return o
	}
	return out
}

// subtractFrom returns the increments of c that were not removed.
// It omits the entry of startSeat, which records the counter's start time and adds nothing.
//
// An entry sums its seat's increments with the ballot counters First to Last, and grows at its end. A removed entry
// that overlaps it is therefore treated as its beginning. Nothing remains if the removed entry reaches as far.
func (m *LegacyRemoval) subtractFrom(c *LegacyCounter) (rest []LegacyEntry) {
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

// canAbsorb reports whether the counter c of s may take over the concurrent increments of a removed one. It must not
// if the client may have reloaded c from a total that includes them. A first value counts as a fresh start if it is
// 0, 1 or the old first value, and the old counter has only moved away from it.
//
// Release 0.8.0 introduced this check, and marks the counters that it starts (legacy_start.go). A counter without a
// mark always takes the increments, so that its record keeps the value that it had in earlier releases.
func (s *sibling) canAbsorb(c, old *LegacyCounter) bool {
	if !c.isMarked() {
		return true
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
	for i, a := range slices.Backward(all) {
		old := a.legacy
		for j := range all {
			s := &all[j]
			if j == i || old == nil || s.removal == nil || !slices.Contains(s.removal.Origins, old.Origin) {
				continue
			}
			if c := s.asLegacy(); c != nil && s.canAbsorb(c, old) {
				s.legacy = c.mergedWith(&LegacyCounter{Entries: s.removal.subtractFrom(old)})
				s.item.Value = formatNumber(s.legacy.total(), s.item.Value)
				s.absorbed = slices.Concat(s.absorbed, a.absorbed, []Dot{old.Origin})
				s.oldest = a.oldest
				all = slices.Delete(all, i, i+1)
				break
			}
		}
	}
	return all
}
