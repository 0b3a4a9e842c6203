package causal

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/terms"
)

// This file makes concurrent increments and decrements of a number add up. For example, a key holds 10, and nodes A
// and B concurrently add 2 and 3. Both counters have the same origin and the base 10, so a read returns 10+2+3.
//
// The rule: two numbers add up only if neither's first value can include an increment of the other. Otherwise they
// stay siblings. The rule holds if both continue the same write, or if both have started on an absent key with the same
// first value (counter_start.go). removal.go applies it to a counter that was deleted and created again.

// Counter is a CRDT counter. Concurrent counters with the same origin add up.
type Counter struct {
	// Origin is the change that wrote Base, the plain number from which counting started. If the
	// counter has started on an absent key, Origin is a hash (hashBit) of Base and of the key's last
	// delete or flush instead, so that counters started on both sides of a partition merge.
	Origin Dot
	Base   int64
	// Entries holds the changes since Base, sorted by (Seat, First).
	Entries []CounterEntry
}

// CounterEntry is the sum that one proposer added with the dots of an interval. Of two entries with
// the same start, the longer includes the shorter.
type CounterEntry struct {
	Interval
	Sum int64
}

// A counter has one entry per proposer, and another for each time that the proposer restarted or
// dropped the key. With too many entries it collapses into a plain number. Increments that another
// node holds at that moment become a sibling and do not add up. So from foldEntries on, a counter
// collapses only if Env.Stable is set; at maxEntries it collapses regardless.
// Env.Stable means that no increment is likely to be waiting on another node.
const (
	foldEntries = 255
	maxEntries  = 4096
)

func compareEntries(a, b CounterEntry) int {
	return cmp.Or(cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.First, b.First), cmp.Compare(b.Last, a.Last))
}

// mergedWith returns a counter with the latest version of each entry in c and o.
func (c *Counter) mergedWith(o *Counter) *Counter {
	return &Counter{Origin: c.Origin, Base: c.Base, Entries: mergeEntries(c.Entries, o.Entries)}
}

func mergeEntries(a, b []CounterEntry) []CounterEntry {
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
func (c *Counter) total() int64 {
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

// asCounter returns the version's counter, or the one that an increment would start. It returns nil if
// the value is not a number that fits in an int64.
func (v *Version) asCounter() *Counter {
	if v.Counter != nil {
		return v.Counter
	}
	_, value := terms.SplitRawValue(v.Item.Value)
	n, ok := command.ParseNumber(value)
	if !ok || n > math.MaxInt64 {
		return nil
	}
	c := &Counter{Origin: v.ValueDot, Base: int64(n)}
	if v.Attempt != 0 { // A retried set has a dot per attempt, but all attempts must share one origin
		c.Origin = Dot(mixHash(2, v.Attempt.writeID()) | hashBit)
	}
	return c
}

func (s *sibling) asCounter() *Counter { return cmp.Or(s.counter, s.newest.asCounter()) }

// applyArithmetic attaches a counter to v, the result of an incr or decr on winner. A number that
// does not fit in an int64 stays plain. v inherits winner's removal, which lists the increments of deleted counters.
// A read uses it to add the increments that the delete missed (removal.go).
func (env *Env) applyArithmetic(v *Version, winner *sibling, seen *Context, op *unkai.Op, res *unkai.Result) {
	c := winner.asCounter()
	if c == nil || op.Delta > math.MaxInt64 {
		return
	}
	total, delta := c.total(), int64(op.Delta)
	if op.Kind == unkai.Decrement {
		delta = -min(delta, max(total, 0))
	}
	v.Counter = env.addDelta(c, seen, delta)
	if v.Counter != nil && winner.removal.isNeeded(seen.Watermark) {
		v.Removal = winner.removal
	}
	if v.Counter != nil && total < 0 { // command.Env.Apply saw 0, so correct its result
		v.Item.Value = formatNumber(total+delta, v.Item.Value)
		res.Number = uint64(max(total+delta, 0))
		res.Item = v.Item
		_, res.Item.Value = terms.SplitRawValue(v.Item.Value)
		res.Size = len(res.Item.Value)
	}
}

// formatNumber returns max(n, 0) as a raw value with the explicit index terms of value.
func formatNumber(n int64, value []byte) (out []byte) {
	if explicit, _ := terms.SplitRawValue(value); len(explicit) > 0 {
		out = terms.AppendExplicit(nil, explicit)
	}
	return strconv.AppendInt(out, max(n, 0), 10)
}

// addDelta returns c with delta added, or nil if the counter must collapse into a plain number.
func (env *Env) addDelta(c *Counter, seen *Context, delta int64) *Counter {
	total := c.total()
	shouldFold := env.Stable && len(c.Entries) >= foldEntries
	overflows := delta > 0 && total > math.MaxInt64-delta
	if shouldFold || overflows {
		return nil
	}
	seat, covered := env.Dot.Seat(), coveredCounter(seen.Watermark, env.Dot.Seat())
	next := CounterEntry{Interval{seat, env.Dot.Counter(), env.Dot.Counter()}, delta}
	out := make([]CounterEntry, 0, len(c.Entries)+1)
	at := 0
	for ; at < len(c.Entries) && c.Entries[at].Seat <= seat; at++ {
		e := c.Entries[at]
		// The watermark covers the dots that all replicas have merged. If it covers all before e, the previous entry
		// is final and none is missing in between. The two can then be combined, unless another record has a longer
		// version of e. A merge with that record would count the overlap twice.
		n := len(out)
		followsOwnEntry := e.Seat == seat && n > 0 && out[n-1].Seat == seat
		canCombine := followsOwnEntry && e.First <= covered+1 && env.hasLatestEntry(seen, c.Entries[at:])
		// Every record must combine the same entries, so the decision depends on no entry but these two.
		// Opposite entries stay apart until the counter collapses, because sibling.canAbsorb needs both directions.
		if canCombine && !areOpposite(out[n-1].Sum, e.Sum) {
			out[n-1].Last = e.Last
			out[n-1].Sum += e.Sum
		} else {
			out = append(out, e)
		}
	}
	n := len(out)
	if n > 0 && out[n-1].Seat == seat && env.canExtendEntry(seen, out[n-1].Last) && canAddToLast(out, delta) {
		out[n-1].Last = next.Last
		out[n-1].Sum += delta
	} else if len(out)+len(c.Entries)-at >= maxEntries {
		return nil
	} else {
		out = append(out, next)
	}
	return &Counter{Origin: c.Origin, Base: c.Base, Entries: append(out, c.Entries[at:]...)}
}

// hasLatestEntry reports whether no record has a longer version of the first entry, which is this proposer's. That
// holds if the proposer has made no later change, or if the watermark covers all dots before its next entry.
func (env *Env) hasLatestEntry(seen *Context, entries []CounterEntry) bool {
	e := &entries[0]
	hasNext := len(entries) > 1 && entries[1].Seat == e.Seat
	isFinal := hasNext && entries[1].First <= coveredCounter(seen.Watermark, e.Seat)+1
	return isFinal || env.canExtendEntry(seen, e.Last)
}

// directions reports whether some entries have raised and whether they have lowered a counter.
func directions(entries []CounterEntry) (hasRisen, hasFallen bool) {
	for _, e := range entries {
		hasRisen = hasRisen || e.Sum > 0
		hasFallen = hasFallen || e.Sum < 0
	}
	return hasRisen, hasFallen
}

func areOpposite(a, b int64) bool { return (a > 0 && b < 0) || (a < 0 && b > 0) }

// canAddToLast reports whether delta may be added to the last entry. It must not cancel that entry's sum until the
// earlier entries show both directions, because sibling.canAbsorb needs to see them.
func canAddToLast(entries []CounterEntry, delta int64) bool {
	last := len(entries) - 1
	if !areOpposite(entries[last].Sum, delta) {
		return true
	}
	hasRisen, hasFallen := directions(entries[:last])
	return hasRisen && hasFallen
}

// extendEntry returns the counter for a touched version. It extends this proposer's entry over the
// new dot if possible, so that the next increment needs no new entry.
func (env *Env) extendEntry(c *Counter, seen *Context) *Counter {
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
