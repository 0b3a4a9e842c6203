package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// Interval is all dots of one proposer from First to Last, inclusive.
type Interval struct {
	Seat        kv.Seat
	First, Last uint64 // counters
}

// endsBefore reports whether i sorts before o without overlapping it.
func (i Interval) endsBefore(o Interval) bool {
	return i.Seat < o.Seat || (i.Seat == o.Seat && i.Last < o.First)
}

// startsAfter reports whether the first dot of i sorts after that of o.
func (i Interval) startsAfter(o Interval) bool {
	return i.Seat > o.Seat || (i.Seat == o.Seat && i.First > o.First)
}

// coveredCounter returns the counter up to which w covers the dots of seat s.
func coveredCounter(w kv.Watermark, s kv.Seat) uint64 {
	if s > w.Seat {
		return 0
	}
	return w.Counter
}

// Context is a causal context: the set of dots that a record has seen, which its watermark or an interval covers.
// The intervals are sorted, do not overlap or adjoin, and lie above the watermark. Merge uses it to distinguish a
// version that the record has replaced from one that is new to it.
//
// A version vector, with one counter per proposer, would be unsafe. A node drops a key after hinted
// handoff, and its later writes must not claim to have seen its earlier ones.
type Context struct {
	Watermark kv.Watermark
	Intervals []Interval
	// Retries lists the changes above the watermark that retried a write, in ascending order.
	// Merge turns the values of their earlier attempts into tombstones (retry.go).
	Retries []Retry
	// Removals lists the increments that were removed above the watermark (removal.go).
	Removals Removals
}

// Has reports whether d is in the context.
func (c *Context) Has(d Dot) bool {
	if c.Watermark.Covers(d) {
		return true
	}
	_, found := slices.BinarySearchFunc(c.Intervals, d, func(i Interval, d Dot) int {
		switch s, n := d.Seat(), d.Counter(); {
		case i.Seat != s:
			return cmp.Compare(i.Seat, s)
		case i.Last < n:
			return -1
		case i.First > n:
			return 1
		}
		return 0
	})
	return found
}

// lastCounter returns the highest counter of seat s in the context.
func (c *Context) lastCounter(s kv.Seat) uint64 {
	n := coveredCounter(c.Watermark, s)
	for _, i := range c.Intervals {
		if i.Seat == s {
			n = i.Last
		}
	}
	return n
}

// MaxCounter returns the highest counter in the context.
func (c *Context) MaxCounter() uint64 {
	n := c.Watermark.Counter
	for _, i := range c.Intervals {
		n = max(n, i.Last)
	}
	return n
}

// withWatermark returns c with its watermark raised to at least w.
// A bucket's later watermark covers all that its earlier ones do, so the higher one can replace the other.
func (c Context) withWatermark(w kv.Watermark) Context {
	if w.Max(c.Watermark) == c.Watermark {
		return c
	}
	c.Watermark = w
	c.Retries = retriesAbove(c.Retries, w)
	c.Removals = c.Removals.above(w)
	below := func(i Interval) bool { return i.First <= coveredCounter(w, i.Seat) }
	if !slices.ContainsFunc(c.Intervals, below) {
		return c
	}
	all := c.Intervals
	c.Intervals = nil
	for _, i := range all {
		i.First = max(i.First, coveredCounter(w, i.Seat)+1)
		if i.First <= i.Last {
			c.Intervals = append(c.Intervals, i)
		}
	}
	return c
}

// Union returns the union of c and d.
func (c Context) Union(d Context) Context {
	c, d = c.withWatermark(d.Watermark), d.withWatermark(c.Watermark)
	c.Retries = unionRetries(c.Retries, d.Retries)
	c.Removals = c.Removals.union(d.Removals)
	d.Retries, d.Removals = c.Retries, c.Removals
	a, b := c.Intervals, d.Intervals
	switch {
	case containsAll(a, b):
		return c
	case containsAll(b, a):
		return d
	}
	c.Intervals = make([]Interval, 0, len(a)+len(b))
	for len(a) > 0 || len(b) > 0 {
		if len(b) == 0 || (len(a) > 0 && !a[0].startsAfter(b[0])) {
			c.mergeInterval(a[0])
			a = a[1:]
		} else {
			c.mergeInterval(b[0])
			b = b[1:]
		}
	}
	return c
}

// containsAll reports whether a covers every interval of b.
func containsAll(a, b []Interval) bool {
	for _, i := range b {
		for len(a) > 0 && a[0].endsBefore(i) {
			a = a[1:]
		}
		if len(a) == 0 || a[0].Seat != i.Seat || a[0].First > i.First || a[0].Last < i.Last {
			return false
		}
	}
	return true
}

// subtractIntervals returns the dots of a that b lacks. The result may alias a.
func subtractIntervals(a, b []Interval) (out []Interval) {
	if len(b) == 0 {
		return a
	}
	for _, i := range a {
		for len(b) > 0 && b[0].endsBefore(i) {
			b = b[1:]
		}
		for _, o := range b {
			if i.endsBefore(o) {
				break
			}
			if i.First < o.First {
				out = append(out, Interval{i.Seat, i.First, o.First - 1})
			}
			i.First = o.Last + 1
		}
		if i.First <= i.Last {
			out = append(out, i)
		}
	}
	return out
}

// mergeInterval appends i or extends the last interval with it. i must not start before the
// existing intervals.
func (c *Context) mergeInterval(i Interval) {
	if n := len(c.Intervals); n > 0 && c.Intervals[n-1].Seat == i.Seat && i.First <= c.Intervals[n-1].Last+1 {
		c.Intervals[n-1].Last = max(c.Intervals[n-1].Last, i.Last)
		return
	}
	c.Intervals = append(c.Intervals, i)
}

// withDot returns c with d added; d must be above every dot in c. It extends the proposer's last interval if that
// adjoins d or ends at or after completeSince (see Env.CompleteSince). From that counter on, the node's records
// include all of its own changes. The skipped counters therefore identify no change of this key, and the interval
// can include them.
func (c Context) withDot(d Dot, completeSince uint64) Context {
	s, n := d.Seat(), d.Counter()
	at := 0
	for at < len(c.Intervals) && c.Intervals[at].Seat <= s {
		at++
	}
	if at > 0 && c.Intervals[at-1].Seat == s && c.Intervals[at-1].Last+1 >= min(completeSince+1, n) {
		c.Intervals = slices.Clone(c.Intervals)
		c.Intervals[at-1].Last = n
		return c
	}
	c.Intervals = slices.Concat(c.Intervals[:at], []Interval{{s, n, n}}, c.Intervals[at:])
	return c
}
