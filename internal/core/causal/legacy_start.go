package causal

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// This file reads the legacy counters (legacy_convert.go) that have started on an absent key. Those with the same first
// value have the same origin.
//
// An expired key is like one that never existed, so every window of a rate limiter has the same origin. The start
// times keep the increments of an earlier window out of a later one (Record.lastRestart).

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
const startSeat kv.Seat = 0

// A mark is the difference between Last and First in an entry of startSeat. It records whether the origin derives from
// the key's last delete or from its last flush. Releases before 0.8.0 write none, and keep those that they read.
const markAfterDelete = 2 // The mark 1 means a flush

// startedAt returns the counter's earliest start time, or 0 if it has none.
func (c *LegacyCounter) startedAt() uint64 {
	if len(c.Entries) == 0 || c.Entries[0].Seat != startSeat {
		return 0
	}
	return c.Entries[0].First
}

// isMarked reports whether one of the counter's starts has a mark, and so was written by release 0.8.0. A record
// without marks is read by the rules of the earlier releases, so that it keeps its value.
func (c *LegacyCounter) isMarked() bool {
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
func (f Flush) counterOf(v *Version) *LegacyCounter {
	c := v.Legacy
	if c == nil || v.Epoch >= f.Epoch || c.startedAt() <= register.ClockCounter(f.Late.After) {
		return c
	}
	if start := c.Entries[0]; start.Last-start.First == markAfterDelete {
		return c // Its origin does not depend on the flush
	}
	return &LegacyCounter{Origin: withBase(f.zeroOrigin(), c.Base), Base: c.Base, Entries: c.Entries}
}

// restart is a time at which a counter started after all earlier ones had expired, or 0.
type restart uint64

// separates reports whether the restart lies between the starts of two counters. They then do not add up.
func (at restart) separates(a, b *LegacyCounter) bool {
	return (a.startedAt() < uint64(at)) != (b.startedAt() < uint64(at))
}

// lastRestart returns the latest restart of the visible counters. It needs no current time, so all nodes read the
// same. A wrong clock can only turn a sum into siblings.
func (r *Record) lastRestart(flush Flush) (last restart) {
	if len(r.Versions) < 2 {
		return 0
	}
	isCounter := func(v *Version) bool { return v.Legacy != nil && !flush.Hides(v) }
next:
	for i := range r.Versions {
		v := &r.Versions[i]
		if !isCounter(v) || !v.Legacy.isMarked() || v.Legacy.startedAt() <= uint64(last) {
			continue
		}
		start := v.Legacy.startedAt()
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
	return v.Legacy.startedAt() < at && !hasExpired
}
