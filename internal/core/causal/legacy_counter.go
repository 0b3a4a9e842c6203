package causal

import (
	"cmp"
	"slices"
)

// This file reads legacy counters (legacy_convert.go). Two of them add up if both continue the same write, or if both
// have started on an absent key with the same first value (legacy_start.go).

// LegacyCounter is a counter in the format of releases up to 0.8.0. Concurrent counters with the same origin add up.
type LegacyCounter struct {
	// Origin is the change that wrote Base, the plain number from which counting started. If the
	// counter has started on an absent key, Origin is a hash (hashBit) of Base and of the key's last
	// delete or flush instead, so that counters started on both sides of a partition merge.
	Origin Dot
	Base   int64
	// Entries holds the changes since Base, sorted by (Seat, First).
	Entries []LegacyEntry
}

// LegacyEntry is the sum that one proposer added with the dots of an interval. Of two entries with
// the same start, the longer includes the shorter.
type LegacyEntry struct {
	Interval
	Sum int64
}

func compareEntries(a, b LegacyEntry) int {
	return cmp.Or(cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.First, b.First), cmp.Compare(b.Last, a.Last))
}

// mergedWith returns a counter with the latest version of each entry in c and o.
func (c *LegacyCounter) mergedWith(o *LegacyCounter) *LegacyCounter {
	return &LegacyCounter{Origin: c.Origin, Base: c.Base, Entries: mergeEntries(c.Entries, o.Entries)}
}

func mergeEntries(a, b []LegacyEntry) []LegacyEntry {
	all := slices.Concat(a, b)
	slices.SortFunc(all, compareEntries)
	out := all[:0]
	for _, e := range all {
		if n := len(out); n == 0 || out[n-1].Seat != e.Seat || out[n-1].Last < e.Last {
			out = append(out, e)
		}
	}
	return out
}

// total returns the counter's value. It is negative if concurrent decrements exceeded the value.
// The result does not depend on the order of the entries, even on overflow.
func (c *LegacyCounter) total() int64 {
	var sum saturatingSum
	sum.add(c.Base)
	for _, e := range c.Entries {
		sum.add(e.Sum)
	}
	return sum.result()
}

// asLegacy returns the version's counter, or the one that an increment would start. It returns nil if
// the value is not a number that fits in an int64.
func (v *Version) asLegacy() *LegacyCounter {
	if v.Legacy != nil {
		return v.Legacy
	}
	n, ok := parseNumber(v.Item.Value)
	if !ok {
		return nil
	}
	return &LegacyCounter{Origin: v.writeID(), Base: n}
}

func (s *sibling) asLegacy() *LegacyCounter { return cmp.Or(s.legacy, s.newest.asLegacy()) }

// directions reports whether some entries have raised and whether they have lowered a counter.
func directions(entries []LegacyEntry) (hasRisen, hasFallen bool) {
	for _, e := range entries {
		hasRisen = hasRisen || e.Sum > 0
		hasFallen = hasFallen || e.Sum < 0
	}
	return hasRisen, hasFallen
}

// maxEntries limits the entries of a counter and of a removal.
const maxEntries = 4096
