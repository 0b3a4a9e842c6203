package causal

import (
	"cmp"
	"math"
	"slices"

	"unkai/internal/core/register"
)

// This file decides which of a record's counters add up. A node that finds no key cannot tell whether the key is new,
// so its client may reload a total that includes other nodes' increments. The rules are therefore:
//
//  1. Counters with the same first value add up ([Counter.Origin]).
//  2. A counter whose start was removed adds its remaining increments to a fresh start (isFreshStart).
//  3. A fresh start adds its increments to a total that was restored before it, and so cannot include them.
//  4. No rule applies to a counter that has expired before the other started.
//
// The rules compare only stored times, so all nodes read the same.
//
// A remainder is a counter whose start was removed, which sets Counter.Start to 0. A counter's window is the time from
// its start to its expiration.

// counterGroup is the versions that add up to one sibling.
type counterGroup struct {
	counter  Counter
	endsAt   uint64 // The latest expiration time, as a ballot counter
	versions []*Version
	shown    *Version // The live version that supplies the flags and index terms, or nil if all have expired
	// showsStart means that no removal has observed the start of shown.
	showsStart bool
}

// groupOf returns the group of one version with the counter c.
func groupOf(v *Version, c *Counter) counterGroup {
	g := counterGroup{counter: *c, endsAt: math.MaxUint64, versions: []*Version{v}}
	g.counter.ExpiredAt = 0
	if expiry := cmp.Or(c.ExpiredAt, v.Item.Expiry); expiry != 0 {
		g.endsAt = register.ClockCounter(expiry)
	}
	if !v.Tombstone {
		g.shown, g.showsStart = v, c.Start != 0
	}
	return g
}

// precedes reports whether g has expired before o started.
func (g *counterGroup) precedes(o *counterGroup) bool {
	return g.counter.StartedAt < o.counter.StartedAt && g.endsAt <= o.counter.StartedAt
}

// addIncrements adds the increments of o, but not its first value or its window.
func (g *counterGroup) addIncrements(o *counterGroup) {
	g.counter.Lanes = g.counter.Lanes.Join(o.counter.Lanes)
	g.counter.IsRevised = g.counter.IsRevised || o.counter.IsRevised
	g.versions = append(g.versions, o.versions...)
}

// addGroup adds a group with the same first value. It shows the newest version, but prefers one that no removal has
// observed.
func (g *counterGroup) addGroup(o *counterGroup) {
	g.addIncrements(o)
	g.counter.StartedAt = min(g.counter.StartedAt, o.counter.StartedAt)
	g.endsAt = max(g.endsAt, o.endsAt)
	g.counter.Start = earlierStart(g.counter.Start, o.counter.Start)
	switch {
	case o.shown == nil:
	case g.shown == nil, o.showsStart && !g.showsStart:
		g.shown, g.showsStart = o.shown, o.showsStart
	case o.showsStart == g.showsStart && compareVersions(g.shown, o.shown) < 0:
		g.shown = o.shown
	}
}

// groupCounters groups the record's numbers, and returns its other live versions.
func (r *Record) groupCounters(flush Flush) (groups []counterGroup, others []Version) {
	for i := range r.Versions {
		v := &r.Versions[i]
		if flush.Hides(v) {
			continue
		}
		if c := v.asCounter(); c != nil {
			groups = append(groups, groupOf(v, c))
		} else if !v.Tombstone {
			others = append(others, *v)
		}
	}
	return absorbRemainders(joinRestored(joinSameFirstValues(groups))), others
}

// joinSameFirstValues applies rule 1, in place.
func joinSameFirstValues(groups []counterGroup) []counterGroup {
	slices.SortStableFunc(groups, func(a, b counterGroup) int {
		c, d := &a.counter, &b.counter
		return cmp.Or(cmp.Compare(c.Origin, d.Origin), cmp.Compare(c.Base, d.Base),
			cmp.Compare(c.StartedAt, d.StartedAt))
	})
	out := groups[:0]
	for _, g := range groups {
		if len(out) > 0 {
			last := &out[len(out)-1]
			// Counters that continue the same set or restored total (Origin) share one window, so rule 4 skips them.
			isNewWindow := g.counter.Origin == 0 && last.precedes(&g)
			if last.counter.hasSameFirstValue(&g.counter) && !isNewWindow {
				last.addGroup(&g)
				continue
			}
		}
		out = append(out, g)
	}
	return out
}

// absorbRemainders applies rule 2, in place. The groups are sorted by origin and first value, so the fresh starts
// come before the remainder. It joins the nearest one, which has the highest first value.
func absorbRemainders(groups []counterGroup) []counterGroup {
	for i := len(groups) - 1; i > 0; i-- {
		remainder := &groups[i]
		if remainder.counter.Start != 0 {
			continue
		}
		for j := i - 1; j >= 0; j-- {
			if groups[j].canAbsorb(remainder) && isFreshStart(&groups[j].counter, &remainder.counter) {
				groups[j].addIncrements(remainder)
				groups = slices.Delete(groups, i, i+1)
				break
			}
		}
	}
	return groups
}

// joinRestored applies rule 3, in place. Fresh starts precede the restored totals.
func joinRestored(groups []counterGroup) []counterGroup {
	for i := len(groups) - 2; i >= 0; i-- {
		fresh := &groups[i]
		for j := len(groups) - 1; j > i; j-- {
			total := &groups[j].counter
			isRestored := total.Origin == restoredOrigin && total.Start != 0
			isEarlier := total.StartedAt <= fresh.counter.StartedAt
			if isRestored && isEarlier && groups[j].canAbsorb(fresh) && isFreshStart(&fresh.counter, total) {
				groups[j].addIncrements(fresh)
				groups = slices.Delete(groups, i, i+1)
				break
			}
		}
	}
	return groups
}

// canAbsorb reports whether g is live, and satisfies rule 4 with o.
func (g *counterGroup) canAbsorb(o *counterGroup) bool {
	return g.shown != nil && !g.precedes(o) && !o.precedes(g)
}

// isFreshStart reports whether c has started to count again, instead of reloading the total of the counter old.
// Its first value must be 0 or the old one. It can also be 1, if the old counter was higher and has not fallen since.
// Base is the first value. Origin is 0 if the counter has started at 0 or on an absent key.
func isFreshStart(c, old *Counter) bool {
	staysAboveOne := old.Base > 1 && old.total() >= old.Base
	return c.Origin == 0 && (c.Base == 0 || c.Base == old.Base || (c.Base == 1 && staysAboveOne))
}

// asSibling returns the sibling of a group that has a live version. The latest expiration time wins.
func (g *counterGroup) asSibling() sibling {
	s := siblingOf(g.shown)
	s.counter = &g.counter
	isSum := false
	for _, v := range g.versions {
		s.values = append(s.values, v.ValueDot)
		isSum = isSum || v.ValueDot != g.shown.ValueDot || !v.Counter.isEqual(g.shown.Counter)
		if v.Tombstone {
			continue
		}
		s.writtenAt = max(s.writtenAt, v.writtenAt())
		s.epoch = max(s.epoch, v.Epoch)
		s.item.Expiry = laterExpiry(s.item.Expiry, v.Item.Expiry)
		s.addInvalidation(v)
	}
	if isSum {
		s.item.Value = formatNumber(g.counter.total(), s.item.Value)
	}
	return s
}

// appendWithCounters is appendSiblings for a record in which some version has a Counter.
func (r *Record) appendWithCounters(dst []sibling, flush Flush) []sibling {
	if len(r.Versions) == 1 {
		if v := &r.Versions[0]; !v.Tombstone && !flush.Hides(v) {
			dst = append(dst, siblingOf(v))
		}
		return dst
	}
	visible := r.withoutFlushed(flush, nil, r.MaxDot())
	groups, others := visible.groupCounters(flush)
	start := len(dst)
	dst = (&Record{Versions: others}).combineVersions(dst, flush, 0)
	for i := range groups {
		if groups[i].shown != nil {
			dst = append(dst, groups[i].asSibling())
		}
	}
	r.orderSiblings(dst[start:])
	return dst
}

// withExpiredIncrements copies the increments of expired versions to the live versions with which they add up. Their
// tombstones can then be purged.
func (r Record) withExpiredIncrements(flush Flush) Record {
	r.Versions = slices.Clone(r.Versions)
	groups, _ := r.groupCounters(flush)
	for _, g := range groups {
		if g.shown != nil && slices.ContainsFunc(g.versions, func(v *Version) bool { return v.Tombstone }) {
			g.counter.Start = g.shown.asCounter().Start
			*g.shown = g.shown.withRevision(g.counter)
		}
	}
	return r
}
