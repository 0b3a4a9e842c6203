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

// This file handles counters that start on an absent key. A node that finds no key cannot tell whether the key is new,
// so the client may be reloading a total that includes other nodes' increments. Only counters with the same first value
// therefore get the same origin.
//
// An expired key is like one that never existed, so every window of a rate limiter has the same origin. The start
// times keep the increments of an earlier window out of a later one (Record.lastRestart).

// startCounter returns the counter for a value that op has written to an absent key, or nil if the value
// stays plain. A set of a number other than 0 stays plain. Its node may only have missed the key, and
// the set must then replace the counter instead of joining it. removal is the one that the counter inherits.
func (env *Env) startCounter(r *Record, removal *Removal, op *unkai.Op, value []byte) *Counter {
	_, value = terms.SplitRawValue(value)
	if string(value) == "0" {
		return env.newCounter(r, removal, 0)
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
		return env.addDelta(env.newCounter(r, removal, 0), &r.Seen, int64(n))
	}
	return env.newCounter(r, removal, int64(n))
}

// newCounter returns the counter that starts at base on an absent key.
func (env *Env) newCounter(r *Record, removal *Removal, base int64) *Counter {
	origin, mark := withBase(env.Flush.zeroOrigin(), base), uint64(markAfterFlush)
	if dot, ok := r.findLastDelete(env.Flush); ok {
		origin, mark = withBase(Dot(mixHash(0, uint64(dot))), base), markAfterDelete
	} else if removal != nil && slices.Contains(removal.Origins, origin) {
		// The counter after a delete has expired. Sharing the deleted one's origin would restore its increments.
		origin, mark = withBase(Dot(mixHash(3, removal.Until)), base), markAfterDelete
	}
	c := &Counter{Origin: origin, Base: base}
	if env.Clock != 0 {
		c.Entries = []CounterEntry{{Interval: Interval{startSeat, env.Clock, env.Clock + mark}}}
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

// zeroOrigin returns the origin of a counter that starts at 0 on a key without a delete since the flush.
func (f Flush) zeroOrigin() Dot { return Dot(mixHash(mixHash(1, uint64(f.Epoch)), 0) | hashBit) }

// baseStride is odd, so each base has its own origin.
const baseStride = 0x9e3779b97f4a7c15

// withBase returns the origin of a counter that starts at base instead of 0.
func withBase(zeroOrigin Dot, base int64) Dot {
	return (zeroOrigin + Dot(uint64(base)*baseStride)) | hashBit
}

// startSeat is the seat of an entry that adds nothing, and whose First is the time at which a node started the
// counter on an absent key. Dots cannot give that time, because a restart moves them ahead of the clock. No node has
// this seat, so the earliest start is the first entry.
const startSeat unkai.Seat = 0

// A mark is the difference between Last and First in an entry of startSeat. It tells what the origin derives from.
// Releases before 0.8.0 write none, and keep those that they read.
const (
	markAfterFlush  = 1
	markAfterDelete = 2
)

// startedAt returns the counter's earliest start time, or 0 if it has none.
func (c *Counter) startedAt() uint64 {
	if len(c.Entries) == 0 || c.Entries[0].Seat != startSeat {
		return 0
	}
	return c.Entries[0].First
}

// isMarked reports whether one of the counter's starts has the mark.
func (c *Counter) isMarked() bool {
	for _, e := range c.Entries {
		if e.Seat != startSeat {
			break
		}
		if e.Last > e.First {
			return true
		}
	}
	return false
}

// counterOf returns the counter of a visible version, or nil. A node that missed the flush writes with an earlier
// epoch, and derives another origin for a new counter. Its writes after the time of the flush, f.Late.After, can
// survive (flush.go). A counter that started then gets the flush's origin, so that it adds up with the other nodes'.
func (f Flush) counterOf(v *Version) *Counter {
	c := v.Counter
	if c == nil || v.Epoch >= f.Epoch || c.startedAt() <= register.ClockCounter(f.Late.After) {
		return c
	}
	if start := c.Entries[0]; start.Last-start.First == markAfterDelete {
		return c
	}
	return &Counter{Origin: withBase(f.zeroOrigin(), c.Base), Base: c.Base, Entries: c.Entries}
}

// restart is a time at which a counter started after all earlier ones had expired, or 0.
type restart uint64

// separates reports whether the restart lies between the starts of two counters. They then do not add up.
func (at restart) separates(a, b *Counter) bool {
	return (a.startedAt() < uint64(at)) != (b.startedAt() < uint64(at))
}

// lastRestart returns the latest restart of the visible counters. It needs no current time, so all nodes read the
// same. A wrong clock can only turn a sum into siblings.
func (r *Record) lastRestart(flush Flush) (last restart) {
	if len(r.Versions) < 2 {
		return 0
	}
	isCounter := func(v *Version) bool { return v.Counter != nil && !flush.Hides(v) }
next:
	for i := range r.Versions {
		v := &r.Versions[i]
		if !isCounter(v) || !v.Counter.isMarked() || v.Counter.startedAt() <= uint64(last) {
			continue
		}
		start := v.Counter.startedAt()
		for j := range r.Versions {
			o := &r.Versions[j]
			if isCounter(o) && o.wasLiveBefore(start) {
				continue next
			}
		}
		last = restart(start)
	}
	return last
}

// wasLiveBefore reports whether a counter started before a time, and had not expired by then.
func (v *Version) wasLiveBefore(at uint64) bool {
	hasExpired := v.Item.Expiry != 0 && register.ClockCounter(v.Item.Expiry) <= at
	return v.Counter.startedAt() < at && !hasExpired
}
