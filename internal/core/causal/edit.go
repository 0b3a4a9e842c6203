package causal

import (
	"cmp"
	"slices"
)

// An edit, such as an append, computes a new value from an old one and inherits its expiration time. A concurrent touch
// of the old value must therefore extend the new one. The edit records its ancestors (Version.Lineage), and a merge
// keeps their touched versions. Those versions are superseded: a read takes only their expiration times.
//
// An edited value can expire before the touch arrives. Its tombstone supersedes nothing, so the touched value remains.
//
// Invariant: a lineage has no value that a known change has removed or overwritten. Merges and writes drop such
// ancestors, so that a touch that arrives later ends as it would have at the node of that change.

// maxLineage limits the intervals of a lineage. Beyond it, the oldest are dropped, and a touch of their values is lost.
// An edit adds an interval only if its node has changed a sibling or restarted since its last one.
const maxLineage = 255

// descendsFrom reports whether edits have turned the value of o into that of v.
func (v *Version) descendsFrom(o *Version) bool {
	lineage := Context{Intervals: v.Lineage}
	return v.ValueDot != o.ValueDot && lineage.Has(o.ValueDot)
}

// hasDescendant reports whether a version of the record, which may have expired, descends from v.
func (r *Record) hasDescendant(v *Version) bool {
	return slices.ContainsFunc(r.Versions, func(o Version) bool { return o.descendsFrom(v) })
}

// lineageOf returns the lineage of the value that this change computes from parent. There is none while the cluster's
// feature level still admits a release that cannot read lineages (LacksLineages).
func (env *Env) lineageOf(parent *sibling, seen *Context) []Interval {
	if parent.item.Expiry == 0 || env.LacksLineages { // No touch can extend a value that never expires
		return nil
	}
	var lineage Context
	if !seen.Watermark.Covers(parent.newest.ValueDot) { // Otherwise the touches of its ancestors have arrived
		lineage.Intervals = parent.newest.Lineage
	}
	for _, value := range append([]Dot{parent.newest.ValueDot}, parent.values...) {
		lineage = lineage.Union(Context{Intervals: []Interval{dotInterval(value)}})
	}
	return limitLineage(env.addToLineage(lineage.Intervals, seen))
}

// limitLineage applies maxLineage, in place.
func limitLineage(all []Interval) []Interval {
	for len(all) > maxLineage {
		oldest := slices.MinFunc(all, func(a, b Interval) int { return cmp.Compare(a.Last, b.Last) })
		all = slices.DeleteFunc(all, func(i Interval) bool { return i == oldest })
	}
	return all
}

// addToLineage returns a copy of lineage with this change. It extends the proposer's last interval only if the proposer
// has made no other change of the key since, so that a lineage never includes the value of a sibling. The record may
// lack the proposer's changes up to CompleteSince, so that counter is treated as a change too.
func (env *Env) addToLineage(lineage []Interval, seen *Context) []Interval {
	lastChange := max(env.CompleteSince, seen.lastCounter(env.Dot.Seat()))
	return Context{Intervals: lineage}.withDot(env.Dot, lastChange).Intervals
}

// dropRemovedAncestors removes the values that one side of a merge has removed from the lineages of the result.
// If that side has a copy of the version, they are the ancestors that the copy no longer lists.
func (r *Record) dropRemovedAncestors(side *Record) {
	r.reduceLineages(func(v *Version) []Interval {
		isCopy := func(o Version) bool { return compareVersions(&o, v) == 0 }
		if i := slices.IndexFunc(side.Versions, isCopy); i >= 0 {
			return subtractIntervals(v.Lineage, side.Versions[i].Lineage)
		}
		return side.findRemoved(v.Lineage)
	})
}

// findRemoved returns the dots of a lineage that the record has seen, and that none of its versions continues.
func (r *Record) findRemoved(lineage []Interval) []Interval {
	unseen := Context{Intervals: lineage}.withWatermark(r.Seen.Watermark).Intervals
	removed := subtractIntervals(lineage, subtractIntervals(unseen, r.Seen.Intervals))
	for i := range r.Versions {
		v := &r.Versions[i]
		removed = subtractIntervals(removed, v.family())
		if v.Counter != nil {
			removed = subtractIntervals(removed, []Interval{dotInterval(v.Counter.Start)})
		}
	}
	return removed
}

// family returns the dots of the version's value and of its ancestors.
func (v *Version) family() []Interval {
	return Context{Intervals: v.Lineage}.Union(Context{Intervals: []Interval{dotInterval(v.ValueDot)}}).Intervals
}

// reduceLineages removes the dots that findRemoved returns from the lineage of each version.
func (r *Record) reduceLineages(findRemoved func(*Version) []Interval) {
	for i := range r.Versions {
		v := &r.Versions[i]
		if len(v.Lineage) == 0 {
			continue
		}
		if left := subtractIntervals(v.Lineage, findRemoved(v)); !slices.Equal(left, v.Lineage) {
			r.Versions = slices.Clone(r.Versions)
			r.Versions[i].Lineage = limitLineage(left)
		}
	}
}

// withoutSuperseded returns the record without its superseded versions, and reports whether it had any. Their
// descendants get the later expiration time. A write passes its dot to renew those descendants, and a read passes 0.
func (r Record) withoutSuperseded(dot Dot) (_ Record, changed bool) {
	var edited, superseded []*Version
	for i := 1; i < len(r.Versions); i++ { // An ancestor sorts first
		if v := &r.Versions[i]; len(v.Lineage) > 0 && !v.Tombstone {
			edited = append(edited, v)
		}
	}
	for i := 0; i < len(r.Versions) && len(edited) > 0; i++ {
		v := &r.Versions[i]
		if !v.Tombstone && slices.ContainsFunc(edited, func(o *Version) bool { return o.descendsFrom(v) }) {
			superseded = append(superseded, v)
		}
	}
	if len(superseded) == 0 {
		return r, false
	}
	var out []Version
	for i, v := range slices.Backward(r.Versions) {
		if slices.Contains(superseded, &r.Versions[i]) {
			continue
		}
		// One version of each value suffices, and only one can have the new dot.
		isExtended := func(o Version) bool { return o.ValueDot == v.ValueDot && !o.Tombstone }
		for _, ancestor := range superseded {
			if !v.Tombstone && v.descendsFrom(ancestor) && !slices.ContainsFunc(out, isExtended) {
				v.Item.Expiry = laterExpiry(v.Item.Expiry, ancestor.Item.Expiry)
				v.Dot = cmp.Or(dot, v.Dot)
			}
		}
		out = append(out, v)
	}
	slices.SortFunc(out, func(a, b Version) int { return compareVersions(&a, &b) })
	r.Versions = out
	return r, true
}

// freezeEditedCounters turns the renewed counters that an edit has replaced into plain numbers or bare tombstones. The
// edit has removed their increments, so they would otherwise read as their first values if the edited value expires.
func (r *Record) freezeEditedCounters() {
	for i, v := range r.Versions {
		if !v.IsCounter() || v.Dot == v.ValueDot || !r.hasDescendant(&v) {
			continue
		}
		v.Counter, v.Legacy = nil, nil
		if v.Tombstone {
			v.Clock = 0
		}
		r.Versions = slices.Clone(r.Versions)
		r.Versions[i] = v
	}
}
