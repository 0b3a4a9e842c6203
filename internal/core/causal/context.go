package causal

import (
	"cmp"
	"slices"

	"unkai"
)

// Interval is a run of one proposer's dots: all of them from First to Last.
type Interval struct {
	Seat        unkai.Seat
	First, Last uint64 // counters
}

// upTo is the counter up to which a watermark covers all dots of a seat.
func upTo(w unkai.Watermark, s unkai.Seat) uint64 {
	if s > w.Seat {
		return 0
	}
	return w.Counter
}

// Context is a set of dots: those below the watermark, and intervals, in ascending
// order and apart from each other and from the watermark.
//
// It is no version vector, which would have one number for each proposer. A node
// forgets keys when it has handed them over; what it writes afterwards must not
// claim what it wrote before.
type Context struct {
	Watermark unkai.Watermark
	Intervals []Interval
	// Retries are the changes above the watermark that repeated a write, in ascending order.
	Retries []Retry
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

// last is the highest counter of a seat above the watermark; 0: there is none.
func (c *Context) last(s unkai.Seat) (n uint64) {
	for _, i := range c.Intervals {
		if i.Seat == s {
			n = i.Last
		}
	}
	return n
}

// MaxCounter is the highest counter in the context.
func (c *Context) MaxCounter() uint64 {
	n := c.Watermark.Counter
	for _, i := range c.Intervals {
		n = max(n, i.Last)
	}
	return n
}

// raise brings the watermark up to w, if it is lower.
func (c Context) raise(w unkai.Watermark) Context {
	if w.Max(c.Watermark) == c.Watermark {
		return c
	}
	c.Watermark, c.Retries = w, retriesAbove(c.Retries, w)
	below := func(i Interval) bool { return i.First <= upTo(w, i.Seat) }
	if !slices.ContainsFunc(c.Intervals, below) {
		return c
	}
	all := c.Intervals
	c.Intervals = nil
	for _, i := range all {
		if i.First = max(i.First, upTo(w, i.Seat)+1); i.First <= i.Last {
			c.Intervals = append(c.Intervals, i)
		}
	}
	return c
}

// Union has what is in either.
func (c Context) Union(d Context) Context {
	c, d = c.raise(d.Watermark), d.raise(c.Watermark)
	c.Retries = unionRetries(c.Retries, d.Retries)
	d.Retries = c.Retries
	a, b := c.Intervals, d.Intervals
	switch {
	case include(a, b):
		return c
	case include(b, a):
		return d
	}
	c.Intervals = make([]Interval, 0, len(a)+len(b))
	for len(a) > 0 || len(b) > 0 {
		if len(b) == 0 || len(a) > 0 && (a[0].Seat < b[0].Seat || a[0].Seat == b[0].Seat && a[0].First <= b[0].First) {
			c.add(a[0])
			a = a[1:]
		} else {
			c.add(b[0])
			b = b[1:]
		}
	}
	return c
}

// include reports whether all of b is in a.
func include(a, b []Interval) bool {
	for _, i := range b {
		for len(a) > 0 && (a[0].Seat < i.Seat || a[0].Seat == i.Seat && a[0].Last < i.First) {
			a = a[1:]
		}
		if len(a) == 0 || a[0].Seat != i.Seat || a[0].First > i.First || a[0].Last < i.Last {
			return false
		}
	}
	return true
}

// add appends an interval that begins no earlier than the others.
func (c *Context) add(i Interval) {
	if n := len(c.Intervals); n > 0 && c.Intervals[n-1].Seat == i.Seat && i.First <= c.Intervals[n-1].Last+1 {
		c.Intervals[n-1].Last = max(c.Intervals[n-1].Last, i.Last)
		return
	}
	c.Intervals = append(c.Intervals, i)
}

// with adds a new dot, above all in the context. It goes on with its proposer's
// interval if that ends at since or later: see Law.Since.
func (c Context) with(d Dot, since uint64) Context {
	s, n := d.Seat(), d.Counter()
	at := 0
	for at < len(c.Intervals) && c.Intervals[at].Seat <= s {
		at++
	}
	if at > 0 && c.Intervals[at-1].Seat == s && c.Intervals[at-1].Last+1 >= min(since+1, n) {
		c.Intervals = slices.Clone(c.Intervals)
		c.Intervals[at-1].Last = n
		return c
	}
	out := make([]Interval, 0, len(c.Intervals)+1)
	out = append(append(out, c.Intervals[:at]...), Interval{s, n, n})
	c.Intervals = append(out, c.Intervals[at:]...)
	return c
}
