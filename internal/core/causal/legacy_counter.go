package causal

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"unkai/internal/core/command"
	"unkai/internal/core/terms"
)

// This file makes concurrent increments and decrements of a number add up. For example, a key holds 10, and nodes A
// and B concurrently add 2 and 3. Both counters have the same origin and the base 10, so a read returns 10+2+3.
//
// The rule: two numbers add up only if neither's first value can include an increment of the other. Otherwise they
// stay siblings. The rule holds if both continue the same write, or if both have started on an absent key with the same
// first value (legacy_start.go). legacy_removal.go applies it to a counter that was deleted and created again.

// Counter is a CRDT counter. Concurrent counters with the same origin add up.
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
	up, down := uint64(0), uint64(0)
	add := func(n int64) {
		if n >= 0 {
			up = saturatingAdd(up, uint64(n))
		} else {
			down = saturatingAdd(down, -uint64(n))
		}
	}
	add(c.Base)
	for _, e := range c.Entries {
		add(e.Sum)
	}
	if up >= down {
		return int64(min(up-down, math.MaxInt64))
	}
	return -int64(min(down-up, math.MaxInt64))
}

func saturatingAdd(a, b uint64) uint64 {
	if a > math.MaxUint64-b {
		return math.MaxUint64
	}
	return a + b
}

// asLegacy returns the version's counter, or the one that an increment would start. It returns nil if
// the value is not a number that fits in an int64.
func (v *Version) asLegacy() *LegacyCounter {
	if v.Legacy != nil {
		return v.Legacy
	}
	_, value := terms.SplitRawValue(v.Item.Value)
	n, ok := command.ParseNumber(value)
	if !ok || n > math.MaxInt64 {
		return nil
	}
	c := &LegacyCounter{Origin: v.ValueDot, Base: int64(n)}
	if v.Attempt != 0 { // A retried set has a dot per attempt, but all attempts must share one origin
		c.Origin = Dot(mixHash(2, v.Attempt.writeID()) | hashBit)
	}
	return c
}

func (s *sibling) asLegacy() *LegacyCounter { return cmp.Or(s.legacy, s.newest.asLegacy()) }

// formatNumber returns max(n, 0) as a raw value with the explicit index terms of value.
func formatNumber(n int64, value []byte) (out []byte) {
	if explicit, _ := terms.SplitRawValue(value); len(explicit) > 0 {
		out = terms.AppendExplicit(nil, explicit)
	}
	return strconv.AppendInt(out, max(n, 0), 10)
}

// directions reports whether some entries have raised and whether they have lowered a counter.
func directions(entries []LegacyEntry) (hasRisen, hasFallen bool) {
	for _, e := range entries {
		hasRisen = hasRisen || e.Sum > 0
		hasFallen = hasFallen || e.Sum < 0
	}
	return hasRisen, hasFallen
}
