package causal

import (
	"math"
	"slices"
	"strconv"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/register"
	"unkai/internal/core/terms"
)

// COMPAT(0.8.0): This file writes counters in the format of feature level 9 (Env.WritesLegacy).

// writeLegacy sets the counter and the removal of v, the new value of r.
func (env *Env) writeLegacy(v *Version, r *Record, live []sibling, w write, res *unkai.Result) {
	switch {
	case v.Tombstone:
		v.LegacyRemoval = env.collectRemoval(r, live)
	case w.target == nil:
		// A new counter inherits the removal. A partitioned node's further increments of the removed
		// counter can then add up with it (legacy_removal.go).
		removal := env.collectRemoval(r, nil)
		v.Legacy = env.startLegacy(r, removal, w.op, v.Item.Value)
		if v.Legacy != nil {
			v.LegacyRemoval = removal
		}
	case w.op.Kind == unkai.Increment || w.op.Kind == unkai.Decrement:
		env.applyLegacyArithmetic(v, w.target, &r.Seen, w.op, res)
	}
}

// A counter has one entry per proposer, and another for each time that the proposer restarted or
// dropped the key. With too many entries it collapses into a plain number. Increments that another
// node holds at that moment become a sibling and do not add up. So from foldEntries on, a counter
// collapses only if Env.Stable is set; at maxEntries it collapses regardless.
// Env.Stable means that no increment is likely to be waiting on another node.
const foldEntries = 255

// applyLegacyArithmetic attaches a counter to v, the result of an incr or decr on winner. A number that
// does not fit in an int64 stays plain. v inherits winner's removal, which lists the increments of deleted counters.
// A read uses it to add the increments that the delete missed (legacy_removal.go).
func (env *Env) applyLegacyArithmetic(v *Version, winner *sibling, seen *Context, op *unkai.Op, res *unkai.Result) {
	c := winner.asLegacy()
	if c == nil || op.Delta > math.MaxInt64 {
		return
	}
	total, delta := c.total(), int64(op.Delta)
	if op.Kind == unkai.Decrement {
		delta = -min(delta, max(total, 0))
	}
	v.Legacy = env.addDelta(c, seen, delta)
	if v.Legacy != nil && winner.removal.isNeeded(seen.Watermark) {
		v.LegacyRemoval = winner.removal
	}
	if v.Legacy != nil && total < 0 { // command.Env.Apply saw 0, so correct its result
		correctResult(v, res, total+delta)
	}
}

// addDelta returns c with delta added, or nil if the counter must collapse into a plain number.
func (env *Env) addDelta(c *LegacyCounter, seen *Context, delta int64) *LegacyCounter {
	total := c.total()
	shouldFold := env.Stable && len(c.Entries) >= foldEntries
	overflows := delta > 0 && total > math.MaxInt64-delta
	if shouldFold || overflows {
		return nil
	}
	seat := env.Dot.Seat()
	next := LegacyEntry{Interval{seat, env.Dot.Counter(), env.Dot.Counter()}, delta}
	out := make([]LegacyEntry, 0, len(c.Entries)+1)
	at := 0
	for at < len(c.Entries) && c.Entries[at].Seat <= seat {
		at++
	}
	out = append(out, c.Entries[:at]...)
	n := len(out)
	if n > 0 && out[n-1].Seat == seat && env.canExtendEntry(seen, out[n-1].Last) && canAddToLast(out, delta) {
		out[n-1].Last = next.Last
		out[n-1].Sum += delta
	} else if len(out)+len(c.Entries)-at >= maxEntries {
		return nil
	} else {
		out = append(out, next)
	}
	return &LegacyCounter{Origin: c.Origin, Base: c.Base, Entries: append(out, c.Entries[at:]...)}
}

func areOpposite(a, b int64) bool { return (a > 0 && b < 0) || (a < 0 && b > 0) }

// canAddToLast reports whether delta may be added to the last entry. It must not cancel that entry's sum until the
// earlier entries show both directions, because sibling.canAbsorb needs to see them.
func canAddToLast(entries []LegacyEntry, delta int64) bool {
	last := len(entries) - 1
	if !areOpposite(entries[last].Sum, delta) {
		return true
	}
	hasRisen, hasFallen := directions(entries[:last])
	return hasRisen && hasFallen
}

// extendEntry returns the counter for a touched version. It extends this proposer's entry over the
// new dot if possible, so that the next increment needs no new entry.
func (env *Env) extendEntry(c *LegacyCounter, seen *Context) *LegacyCounter {
	for i := len(c.Entries) - 1; i >= 0; i-- {
		if e := &c.Entries[i]; e.Seat == env.Dot.Seat() {
			if !env.canExtendEntry(seen, e.Last) {
				return c
			}
			out := *c
			out.Entries = slices.Clone(c.Entries)
			out.Entries[i].Last = env.Dot.Counter()
			return &out
		}
	}
	return c
}

// canExtendEntry reports whether an entry that ends at last includes all of this proposer's
// additions. That holds if the proposer has made no later change to the key, including one that its
// node may have dropped.
// This node's records include all of its own changes from the dot counter Env.CompleteSince on.
func (env *Env) canExtendEntry(seen *Context, last uint64) bool {
	last = max(last, coveredCounter(seen.Watermark, env.Dot.Seat()))
	return env.CompleteSince <= last && seen.lastCounter(env.Dot.Seat()) <= last
}

// startLegacy returns the counter for a value that op has written to an absent key, or nil if the value
// stays plain. A set of a number other than 0 stays plain. Its node may only have missed the key, and
// the set must then replace the counter instead of joining it. removal is the one that the counter inherits.
func (env *Env) startLegacy(r *Record, removal *LegacyRemoval, op *unkai.Op, value []byte) *LegacyCounter {
	_, value = terms.SplitRawValue(value)
	if string(value) == "0" {
		return env.newLegacy(r, removal, 0)
	}
	createsOnly := op.Kind == unkai.Add || op.Kind == unkai.Increment || op.Kind == unkai.Decrement
	if !createsOnly {
		return nil
	}
	n, ok := command.ParseNumber(value)
	if !ok || n > math.MaxInt64 || string(value) != strconv.FormatUint(n, 10) {
		return nil
	}
	if op.Kind == unkai.Increment && op.Delta == n { // The first value is the first increment
		return env.addDelta(env.newLegacy(r, removal, 0), &r.Seen, int64(n))
	}
	return env.newLegacy(r, removal, int64(n))
}

// newLegacy returns the counter that starts at base on an absent key.
func (env *Env) newLegacy(r *Record, removal *LegacyRemoval, base int64) *LegacyCounter {
	origin, mark := withBase(env.Flush.zeroOrigin(), base), uint64(markAfterFlush)
	if dot, ok := r.findLastDelete(env.Flush); ok {
		origin, mark = withBase(Dot(mixHash(0, uint64(dot))), base), markAfterDelete
	} else if removal != nil && slices.Contains(removal.Origins, origin) {
		// The counter after a delete has expired. Sharing the deleted one's origin would restore its increments.
		origin, mark = withBase(Dot(mixHash(3, removal.Until)), base), markAfterDelete
	}
	c := &LegacyCounter{Origin: origin, Base: base}
	if env.Clock != 0 {
		c.Entries = []LegacyEntry{{Interval: Interval{startSeat, env.Clock, env.Clock + mark}}}
	}
	return c
}

// findLastDelete returns the dot of the record's last delete since the flush.
func (r *Record) findLastDelete(flush Flush) (dot Dot, ok bool) {
	for _, v := range slices.Backward(r.Versions) {
		isDelete := v.Tombstone && v.Dot == v.ValueDot // An expiration keeps the value's dot
		if isDelete && v.Epoch >= flush.Epoch {
			return v.Dot, true
		}
	}
	return 0, false
}

// isNeeded reports whether the watermark has yet to pass the removal, which may be nil.
func (m *LegacyRemoval) isNeeded(w unkai.Watermark) bool { return m != nil && m.Until > w.Counter }

// withCounter adds c, which may be nil.
func (m *LegacyRemoval) withCounter(c *LegacyCounter, until uint64) *LegacyRemoval {
	if c == nil {
		return m
	}
	return m.mergedWith(&LegacyRemoval{Until: until, Origins: []Dot{c.Origin}, Entries: c.Entries})
}

// removalOf returns the removal that the tombstone of v must hold. v is a version that the flush hides.
func (f Flush) removalOf(v *Version) *LegacyRemoval {
	if v.Tombstone || len(f.Late.Bounds) == 0 { // No node has missed the flush, or the feature level is too low
		return v.LegacyRemoval
	}
	return v.LegacyRemoval.withCounter(v.asLegacy(), register.ClockCounter(f.Late.After))
}

// collectRemoval returns the removal for a delete of live, or for a write to an absent key.
func (env *Env) collectRemoval(r *Record, live []sibling) (m *LegacyRemoval) {
	for i := range r.Versions {
		v := &r.Versions[i]
		earlier := v.LegacyRemoval
		if env.Flush.Hides(v) {
			earlier = env.Flush.removalOf(v)
		}
		if earlier.isNeeded(r.Seen.Watermark) {
			m = m.mergedWith(earlier)
		}
	}
	for i := range live {
		m = m.withCounter(live[i].asLegacy(), env.Dot.Counter())
	}
	return m
}
