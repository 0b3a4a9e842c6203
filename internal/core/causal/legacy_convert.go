package causal

import "slices"

// Releases up to 0.8.0 have stored counters in another format, the legacy one. This file converts them.
//
// A record stays in that format, and reads as it did in those releases, until a write replaces a value or a merge
// adds a [Counter]. The other legacy files implement that read. An increment converts the sibling
// that it has read, so the counter keeps its value. A merge converts each version separately, so that all nodes reach
// the same record.

func (v *Version) isLegacy() bool { return v.Legacy != nil || v.LegacyRemoval != nil }

// convertCounter returns the counter that has the value of old. Each entry becomes a lane. valueDot stands in for the
// start if the origin of old is a hash instead of a dot.
//
// An entry of startSeat is no increment. It holds the start time of a counter that has started on an absent key. Such a
// counter gets the origin 0, like one that has started at 0.
func convertCounter(old *LegacyCounter, valueDot Dot) *Counter {
	c := &Counter{Origin: old.Origin, Base: old.Base, Start: valueDot, StartedAt: old.startedAt()}
	if old.Origin&hashBit == 0 {
		c.Start = old.Origin
	}
	if old.Base == 0 || old.startedAt() != 0 {
		c.Origin = 0
	}
	var lanes []Lane
	for _, e := range old.Entries {
		if e.Seat != startSeat {
			lanes = append(lanes, Lane{Seat: e.Seat, First: e.First, Added: Prefix{e.Last, e.Sum}})
		}
	}
	c.Lanes = normalizeLanes(lanes)
	return c
}

// convertRemoval returns the removals of old, which may be nil.
func convertRemoval(old *LegacyRemoval, until Dot) (removals []Removal) {
	if old == nil {
		return nil
	}
	for _, e := range old.Entries {
		if e.Seat != startSeat {
			removals = append(removals, Removal{e.Seat, e.First, Prefix{e.Last, e.Sum}, until})
		}
	}
	return removals
}

// convertVersions converts the record's legacy versions. The caller must then revise its counters.
func (r *Record) convertVersions() {
	if !slices.ContainsFunc(r.Versions, func(v Version) bool { return v.isLegacy() }) {
		return
	}
	r.Versions = slices.Clone(r.Versions)
	for i, v := range r.Versions {
		c := v.storedCounter()
		removals := Removals(convertRemoval(v.LegacyRemoval, v.Dot))
		r.Seen.Removals = r.Seen.Removals.union(removals.above(r.Seen.Watermark))
		wasCounter := v.Legacy != nil
		v.Legacy, v.LegacyRemoval = nil, nil
		if wasCounter {
			v = v.withRevision(*c)
		}
		r.Versions[i] = v
	}
}
