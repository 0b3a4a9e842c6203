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

// Counter is what a number has to know so that it adds up with others that began
// from the same one.
type Counter struct {
	// Origin is the change that made the plain number Base, from which counting
	// began. Where a plain 0 was written and there was no value, it is what stood
	// there instead, so that counters begun on both sides of a partition are one.
	Origin Dot
	Base   int64
	// Entries have what was counted since, in ascending order of (Seat, First).
	Entries []CounterEntry
}

// CounterEntry is what one proposer has added by its dots in an interval. Of two that
// begin alike the longer one has all that is in the other.
type CounterEntry struct {
	Interval
	Sum int64
}

// A counter has one entry for each proposer, and another for each time that the proposer
// restarted or forgot the key. With too many entries it becomes a plain number, from which a new
// count begins. Increments that another node holds at that moment become a sibling and do not add
// up. So a counter waits for Law.Stable from foldEntries on, and gives up only at maxEntries.
const (
	foldEntries = 255
	maxEntries  = 4096
)

func compareEntries(a, b CounterEntry) int {
	return cmp.Or(cmp.Compare(a.Seat, b.Seat), cmp.Compare(a.First, b.First), cmp.Compare(b.Last, a.Last))
}

// join has the latest of each entry.
func (c *Counter) join(o *Counter) *Counter {
	all := slices.Concat(c.Entries, o.Entries)
	slices.SortFunc(all, compareEntries)
	out := all[:0]
	for _, e := range all {
		if n := len(out); n == 0 || out[n-1].Seat != e.Seat || out[n-1].Last < e.Last {
			out = append(out, e)
		}
	}
	return &Counter{Origin: c.Origin, Base: c.Base, Entries: out}
}

// total is the number, negative where both sides have taken from it what it had
// once. It is the same in whatever order entries came, also beyond 64 bits.
func (c *Counter) total() int64 {
	up, down := uint64(0), uint64(0)
	add := func(n int64) {
		if n >= 0 {
			up = saturate(up, uint64(n))
		} else {
			down = saturate(down, -uint64(n))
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

func saturate(a, b uint64) uint64 {
	if a > math.MaxUint64-b {
		return math.MaxUint64
	}
	return a + b
}

// begin is the counter of a value written where there was none; nil unless it is 0.
func (l *Env) begin(r *Record, value []byte) *Counter {
	if _, value = terms.SplitRawValue(value); string(value) != "0" {
		return nil
	}
	origin := mix(mix(1, uint64(l.FlushEpoch)), 0)
	for i := range r.Versions {
		if v := &r.Versions[i]; v.Epoch >= l.FlushEpoch {
			origin = mix(0, uint64(v.ValueDot))
		}
	}
	return &Counter{Origin: Dot(origin | hashed)}
}

// add makes v, the outcome of arithmetic on old, a number that adds up with others.
// One that is too large for that stays plain.
func (l *Env) add(v *Version, old *sibling, seen *Context, op *unkai.Op, res *unkai.Result) {
	c := old.counter
	if c == nil {
		probe := unkai.Op{Kind: unkai.Increment}
		out, _ := command.Env{Now: l.Now, MaxValueLen: l.MaxValueLen}.Apply(old.item, &probe, nil)
		if out.Result.Number > math.MaxInt64 {
			return
		}
		c = &Counter{Origin: old.newest.ValueDot, Base: int64(out.Result.Number)}
		if a := old.newest.Attempt; a != 0 { // increments of every attempt at one set add up
			c.Origin = Dot(mix(2, a.write()) | hashed)
		}
	}
	if op.Delta > math.MaxInt64 {
		return
	}
	total, change := c.total(), int64(op.Delta)
	if op.Kind == unkai.Decrement {
		change = -min(change, max(total, 0))
	}
	v.Counter = l.count(c, seen, change)
	if v.Counter != nil && total < 0 { // command.Apply was shown 0
		v.Item.Value = written(total+change, v.Item.Value)
		res.Number, res.Item = uint64(max(total+change, 0)), v.Item
		_, res.Item.Value = terms.SplitRawValue(v.Item.Value)
		res.Size = len(res.Item.Value)
	}
}

// written is a number in the place of a value, behind the terms that were given with that.
func written(n int64, value []byte) (out []byte) {
	if given, _ := terms.SplitRawValue(value); len(given) > 0 {
		out = terms.AppendExplicit(nil, given)
	}
	return strconv.AppendInt(out, max(n, 0), 10)
}

// count adds a change to the number, or gives nil where that has no room.
func (l *Env) count(c *Counter, seen *Context, change int64) *Counter {
	total := c.total()
	if l.Stable && len(c.Entries) >= foldEntries || change > 0 && total > math.MaxInt64-change {
		return nil
	}
	seat, settled := l.Dot.Seat(), upTo(seen.Watermark, l.Dot.Seat())
	next := CounterEntry{Interval{seat, l.Dot.Counter(), l.Dot.Counter()}, change}
	out := make([]CounterEntry, 0, len(c.Entries)+1)
	at := 0
	for ; at < len(c.Entries) && c.Entries[at].Seat <= seat; at++ {
		e := c.Entries[at]
		// No node will ever know more of what is below the watermark.
		if n := len(out); e.Seat == seat && n > 0 && out[n-1].Seat == seat && e.First <= settled+1 {
			out[n-1].Last, out[n-1].Sum = e.Last, out[n-1].Sum+e.Sum
		} else {
			out = append(out, e)
		}
	}
	if n := len(out); n > 0 && out[n-1].Seat == seat && l.continues(seen, out[n-1].Last) {
		out[n-1].Last, out[n-1].Sum = next.Last, out[n-1].Sum+change
	} else if len(out)+len(c.Entries)-at >= maxEntries {
		return nil
	} else {
		out = append(out, next)
	}
	return &Counter{Origin: c.Origin, Base: c.Base, Entries: append(out, c.Entries[at:]...)}
}

// touch is the counter of a version that leaves the number alone. Its proposer's entry
// goes on, if it can, so that the next count needs no new one.
func (l *Env) touch(c *Counter, seen *Context) *Counter {
	for i := len(c.Entries) - 1; i >= 0; i-- {
		if e := &c.Entries[i]; e.Seat == l.Dot.Seat() {
			if !l.continues(seen, e.Last) {
				return c
			}
			out := *c
			out.Entries = slices.Clone(c.Entries)
			out.Entries[i].Last = l.Dot.Counter()
			return &out
		}
	}
	return c
}

// continues reports whether an entry up to last has all that this proposer has ever
// added: it made no change of the key since, neither one that is known nor one that
// its node may have forgotten.
func (l *Env) continues(seen *Context, last uint64) bool {
	last = max(last, upTo(seen.Watermark, l.Dot.Seat()))
	return l.CompleteSince <= last && seen.last(l.Dot.Seat()) <= last
}
