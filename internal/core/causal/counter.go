package causal

import (
	"cmp"
	"math"
	"slices"
	"strconv"

	"unkai/internal/core/command"
	"unkai/internal/core/terms"
)

// A number is an observed-reset counter. Its value is its first value, plus every increment that no removal has
// observed. For example, a client deletes a counter at 60 and creates it again at 0, while a partitioned node raises it
// to 67. The merged record reads as 7.
//
//   - Each version holds the increments that it includes, in lanes (lane.go).
//   - The record's context holds what deletes, flushes and overwrites have removed (removal.go).
//   - A read decides which versions add up (counter_read.go).
//   - A write adds to a lane, and removes the counters that it replaces (counter_write.go).

// Counter is the state of a number in one version.
type Counter struct {
	// Origin identifies the set that wrote Base, the first value. It is 0 if the counter has started at 0, or on an
	// absent key. It is restoredOrigin for a restored total. Counters with the same Origin and Base add up.
	Origin Dot
	Base   int64
	// Start is a change that wrote the first value, or 0 once a removal has observed that change.
	Start Dot
	// StartedAt is the time at which the counter started, as a ballot counter.
	StartedAt uint64
	// ExpiredAt is the expiration time of a tombstone's counter, in Unix milliseconds. Such a counter stays in its
	// tombstone, because a concurrent touch can extend it.
	ExpiredAt int64
	// IsRevised means that the counter has changed since its version was written. The version's dots then no
	// longer identify it.
	IsRevised bool
	Lanes     Lanes
}

// restoredOrigin marks a Base that was copied from a backup or another server (kv.Op.Restored). Such a total stands
// for earlier increments, but counts once however often it is restored. No change has this dot, because no node has
// the seat 0.
const restoredOrigin Dot = 1 << 16

// maxLanes limits the lanes of a counter. The increment that would exceed it writes a plain number.
const maxLanes = 4096

// newCounter returns an empty counter. Most counters have one lane, so it allocates that lane with the counter.
func newCounter() *Counter {
	both := new(struct {
		counter Counter
		lane    [1]Lane
	})
	both.counter.Lanes = both.lane[:0]
	return &both.counter
}

// hasSameFirstValue reports whether two counters count from the same number.
func (c *Counter) hasSameFirstValue(o *Counter) bool { return c.Origin == o.Origin && c.Base == o.Base }

func (c *Counter) isEqual(o *Counter) bool {
	if c == o || c == nil || o == nil {
		return c == o
	}
	hasSameTimes := c.StartedAt == o.StartedAt && c.ExpiredAt == o.ExpiredAt
	hasSameState := c.Start == o.Start && c.IsRevised == o.IsRevised
	return c.hasSameFirstValue(o) && hasSameTimes && hasSameState && slices.Equal(c.Lanes, o.Lanes)
}

// digest hashes the parts of a counter that a revision can change.
func (c *Counter) digest() uint64 {
	h := mixHash(mixHash(uint64(len(c.Lanes)), uint64(c.Start)), c.StartedAt)
	for i := range c.Lanes {
		l := &c.Lanes[i]
		h = mixHash(mixHash(h, uint64(l.Seat)), l.First)
		h = mixHash(mixHash(h, l.Added.Last), l.Removed.Last)
	}
	return h
}

// total returns the counter's value. It is negative if concurrent decrements have exceeded the value.
func (c *Counter) total() int64 {
	var sum saturatingSum
	// A restored total stands for increments. Like them, it no longer counts once a removal has observed it.
	if c.Origin != restoredOrigin || c.Start != 0 {
		sum.add(c.Base)
	}
	for i := range c.Lanes {
		sum.add(c.Lanes[i].liveSum())
	}
	return sum.result()
}

// saturatingSum adds numbers. Its result does not depend on their order, even on overflow.
type saturatingSum struct{ up, down uint64 }

func (s *saturatingSum) add(n int64) {
	if n >= 0 {
		s.up = saturatingAdd(s.up, uint64(n))
	} else {
		s.down = saturatingAdd(s.down, -uint64(n))
	}
}

func (s *saturatingSum) result() int64 {
	if s.up >= s.down {
		return int64(min(s.up-s.down, math.MaxInt64))
	}
	return -int64(min(s.down-s.up, math.MaxInt64))
}

func saturatingAdd(a, b uint64) uint64 {
	if a > math.MaxUint64-b {
		return math.MaxUint64
	}
	return a + b
}

// HasCounters reports whether the record has a [Counter] or a [Removal]. Such a record has no legacy counters.
func (r *Record) HasCounters() bool { return len(r.Seen.Removals) > 0 || hasCounter(r.Versions) }

func hasCounter(versions []Version) bool {
	for i := range versions {
		if versions[i].Counter != nil {
			return true
		}
	}
	return false
}

// IsCounter reports whether the version has the state of a counter, in either format.
func (v *Version) IsCounter() bool { return v.Counter != nil || v.Legacy != nil }

// storedCounter returns the version's counter, or nil. It converts a legacy one.
func (v *Version) storedCounter() *Counter {
	if v.Legacy != nil {
		return convertCounter(v.Legacy, v.ValueDot)
	}
	return v.Counter
}

// asCounter returns the version's counter, or the one that an increment would continue. It returns nil if the value is
// not a number that fits in an int64.
func (v *Version) asCounter() *Counter {
	if v.IsCounter() {
		return v.storedCounter()
	}
	n, ok := parseNumber(v.Item.Value)
	if !ok {
		return nil
	}
	c := &Counter{Base: n, Start: v.ValueDot, StartedAt: v.writtenAt()}
	if n != 0 {
		c.Origin = v.writeID()
	}
	return c
}

// writeID identifies the write of a value. A retried set has a dot per attempt, but one ID. That ID is a hash, and
// hashBit keeps it apart from real dots.
func (v *Version) writeID() Dot {
	if v.Attempt == 0 {
		return v.ValueDot
	}
	return Dot(mixHash(2, v.Attempt.writeID()) | hashBit)
}

// withRevision returns the version with another counter, and with that counter's value. The CAS unique changes with
// the counter, and is the same on every node that reaches this state.
func (v Version) withRevision(c Counter) Version {
	c.IsRevised = true
	v.Counter = &c
	if !v.Tombstone {
		v.Item.Value = formatNumber(c.total(), v.Item.Value)
		v.Item.CAS = mixHash(c.digest(), uint64(v.ValueDot)) | hashBit
	}
	return v
}

// earlierStart returns the lower of two values of Counter.Start, ignoring 0. A write that combines counters keeps only
// that start. The lowest start of all is thus never dropped, except by a removal.
func earlierStart(a, b Dot) Dot { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// parseNumber returns the number in a raw value, if it fits in an int64.
func parseNumber(raw []byte) (int64, bool) {
	_, value := terms.SplitRawValue(raw)
	n, ok := command.ParseNumber(value)
	return int64(n), ok && n <= math.MaxInt64
}

// formatNumber returns max(n, 0) as a raw value with the explicit index terms of value.
func formatNumber(n int64, value []byte) (out []byte) {
	if explicit, _ := terms.SplitRawValue(value); len(explicit) > 0 {
		out = terms.AppendExplicit(nil, explicit)
	}
	return strconv.AppendInt(out, max(n, 0), 10)
}
