package causal

import "slices"

// Release 0.7.0 added up counters with different first values, which could count an increment twice. This file keeps
// the values of the records that it wrote. It skips the counters that release 0.8.0 has started, which have a mark in
// their start entry (legacy_start.go).

// family identifies the counters that have started on the same absent key, whatever their first values. The origin of
// such a counter has hashBit set, and is a hash plus Base times baseStride, so family subtracts that product. The
// origin of any other counter is a dot, and is its own family.
func (c *LegacyCounter) family() Dot {
	if c.Origin&hashBit == 0 {
		return c.Origin
	}
	return (c.Origin - Dot(uint64(c.Base)*baseStride)) | hashBit
}

// hasCounted reports whether the number was incremented or decremented. An entry with startSeat does not count, because
// it only records when the counter started. Such entries sort first.
func (c *LegacyCounter) hasCounted() bool {
	return len(c.Entries) > 0 && c.Entries[len(c.Entries)-1].Seat != startSeat
}

func (s *sibling) hasFamily() bool { return s.legacy != nil && !s.legacy.isMarked() }

// joinFamilies adds up the siblings of each family in which one has counted. The highest first value counts once.
func joinFamilies(all []sibling) []sibling {
	for i := 0; i < len(all)-1; i++ {
		s := &all[i]
		if !s.hasFamily() {
			continue
		}
		family := s.legacy.family()
		isRelated := func(o sibling) bool { return o.hasFamily() && o.legacy.family() == family }
		if !slices.ContainsFunc(all[i:], func(o sibling) bool { return isRelated(o) && o.legacy.hasCounted() }) {
			continue
		}
		for j := len(all) - 1; j > i; j-- {
			if isRelated(all[j]) {
				s.joinCounter(&all[j])
				all = slices.Delete(all, j, j+1)
			}
		}
	}
	return all
}

// joinCounter adds the counter of o, which has the same family, to s. s.absorbed keeps the origin that the sum
// drops, so that hasVersion still matches its versions. s.oldest need not be the lowest dot: by differing from
// newest.ValueDot, it marks a sum of several values.
func (s *sibling) joinCounter(o *sibling) {
	higher, lower := s.legacy, o.legacy
	if lower.Base > higher.Base {
		higher, lower = lower, higher
	}
	s.legacy = higher.mergedWith(lower)
	s.absorbed = append(s.absorbed, lower.Origin)
	s.removal = s.removal.mergedWith(o.removal)
	s.oldest = o.oldest
	s.item.Value = formatNumber(s.legacy.total(), s.item.Value)
	s.item.Expiry = laterExpiry(s.item.Expiry, o.item.Expiry)
}
