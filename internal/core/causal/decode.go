package causal

import (
	"bytes"

	"unkai"
	"unkai/internal/core/wire"
)

// Decode puts a record together from its head and its tail, whose values it
// aliases. It takes only what Head and AppendCausalMeta make; the error is
// wire.ErrMalformed.
func Decode(h Head, tail []byte) (Record, error) {
	in := wire.NewReader(tail)
	marks := in.U8()
	var extras byte
	if marks&tailExtras != 0 {
		if extras = in.U8(); extras == 0 || extras&^(extraRetries|versionAttempt|versionClock) != 0 {
			in.Fail()
		}
	}
	// The usual record has one of each, in one piece of memory.
	one := new(struct {
		version  [1]Version
		interval [1]Interval
	})
	var r Record
	if marks&tailWatermark != 0 {
		w := unkai.Ballot(in.U64())
		r.Seen.Watermark = unkai.Watermark{Counter: w.Counter(), Seat: w.Seat()}
		if w == 0 {
			in.Fail()
		}
	}
	switch marks & (tailNewest | tailInterval | tailIntervals) {
	case 0:
	case tailNewest:
		one.interval[0] = only(h.Ballot)
		r.Seen.Intervals = one.interval[:]
	case tailInterval:
		one.interval[0] = readInterval(in)
		r.Seen.Intervals = one.interval[:]
		if one.interval[0] == only(h.Ballot) {
			in.Fail()
		}
	case tailIntervals:
		n := atLeastTwo(in, intervalSize, in.Len())
		r.Seen.Intervals = make([]Interval, n)
		for i := range r.Seen.Intervals {
			r.Seen.Intervals[i] = readInterval(in)
		}
	default:
		in.Fail()
	}
	if extras&extraRetries != 0 {
		r.Seen.Retries = readRetries(in)
	}
	if marks&tailVersions == 0 {
		v := &one.version[0]
		*v = Version{Dot: h.Ballot, ValueDot: h.Ballot, Epoch: h.Epoch, Tombstone: h.Tombstone, Item: h.Item}
		if marks&tailValue != 0 {
			if v.ValueDot = Dot(in.U64()); v.ValueDot == v.Dot {
				in.Fail()
			}
		}
		v.readStamp(in, extras)
		if marks&tailCounter != 0 {
			v.Counter = readCounter(in)
		}
		r.Versions = one.version[:]
	} else {
		if marks&(tailValue|tailCounter) != 0 || extras&^extraRetries != 0 {
			in.Fail()
		}
		n := atLeastTwo(in, versionSize, MaxVersions)
		r.Versions = make([]Version, n)
		for i := range r.Versions {
			r.Versions[i].read(in, &h)
		}
	}
	if err := in.Finish(); err != nil {
		return Record{}, err
	}
	if !r.canonical() || !h.equal(r.Head()) {
		return Record{}, wire.ErrMalformed
	}
	return r, nil
}

// atLeastTwo reads the length of a list: a single element is written otherwise.
func atLeastTwo(in *wire.Reader, size, most int) int {
	n := in.ListLen(size, most)
	if n < 2 {
		in.Fail()
		return 0
	}
	return n
}

func readInterval(in *wire.Reader) Interval {
	first := unkai.Ballot(in.U64())
	last := uint64(in.U32())
	return Interval{first.Seat(), first.Counter(), last | uint64(in.U16())<<32}
}

func (v *Version) read(in *wire.Reader, h *Head) {
	v.Dot, v.ValueDot, v.Epoch = Dot(in.U64()), Dot(in.U64()), unkai.Epoch(in.U32())
	marks := in.U8()
	if marks&versionEmpty != 0 {
		v.Tombstone = true
		if marks != versionEmpty {
			in.Fail()
		}
		return
	}
	if marks >= versionClock<<1 {
		in.Fail()
	}
	v.Item = unkai.Item{
		Flags: in.U32(), Expiry: int64(in.U64()), CAS: in.U64(), Value: h.Item.Value,
		Stale: marks&versionStale != 0, Won: marks&versionWon != 0,
	}
	if marks&versionInHead == 0 {
		n := in.U32()
		if uint64(n) > uint64(in.Len()) {
			in.Fail()
			return
		}
		if v.Item.Value = in.Next(int(n)); bytes.Equal(v.Item.Value, h.Item.Value) {
			in.Fail()
		}
	}
	v.readStamp(in, marks)
	if marks&versionCounter != 0 {
		v.Counter = readCounter(in)
	}
}

func (v *Version) readStamp(in *wire.Reader, marks byte) {
	if marks&versionAttempt != 0 {
		v.Attempt = Attempt(in.U64())
	}
	if marks&versionClock != 0 {
		v.Clock = in.U64()
	}
	if got := v.stampMarks(); got != marks&(versionAttempt|versionClock) || got != 0 && v.Tombstone {
		in.Fail()
	}
}

func readRetries(in *wire.Reader) []Retry {
	retries := make([]Retry, in.ListLen(retrySize, maxRetries))
	for i := range retries {
		retries[i] = Retry{Attempt(in.U64()), Dot(in.U64())}
	}
	if len(retries) == 0 {
		in.Fail()
	}
	return retries
}

func readCounter(in *wire.Reader) *Counter {
	c := &Counter{Origin: Dot(in.U64()), Base: int64(in.U64())}
	n := int(in.U16())
	if n > in.Len()/entrySize {
		in.Fail()
		return c
	}
	c.Entries = make([]CounterEntry, n)
	for i := range c.Entries {
		c.Entries[i] = CounterEntry{readInterval(in), int64(in.U64())}
	}
	return c
}

// canonical reports whether everything is in its order and has its place.
func (r *Record) canonical() bool {
	for n, i := range r.Seen.Intervals {
		if i.First > i.Last || i.First <= upTo(r.Seen.Watermark, i.Seat) {
			return false
		}
		if n > 0 {
			if b := r.Seen.Intervals[n-1]; b.Seat > i.Seat || b.Seat == i.Seat && i.First <= b.Last+1 {
				return false
			}
		}
	}
	for n, retry := range r.Seen.Retries {
		if r.Seen.Watermark.Covers(retry.Dot) || n > 0 && compareRetries(r.Seen.Retries[n-1], retry) >= 0 {
			return false
		}
	}
	for n := range r.Versions {
		v := &r.Versions[n]
		if r.Seen.Cancels(v.Attempt) || v.ValueDot > v.Dot || v.ValueDot == 0 || !r.Seen.Has(v.Dot) || !r.Seen.Has(v.ValueDot) ||
			v.Tombstone == v.Item.Exists() || n > 0 && compare(&r.Versions[n-1], v) >= 0 ||
			v.Counter != nil && !v.Counter.canonical() {
			return false
		}
	}
	return true
}

func (c *Counter) canonical() bool {
	for n, e := range c.Entries {
		if e.First > e.Last || n > 0 && compareEntries(c.Entries[n-1], e) >= 0 {
			return false
		}
	}
	return true
}

func (h *Head) equal(o Head) bool {
	return h.Ballot == o.Ballot && h.Digest == o.Digest && h.Epoch == o.Epoch && h.Tombstone == o.Tombstone &&
		bytes.Equal(h.Item.Value, o.Item.Value) && h.Item.CAS == o.Item.CAS && h.Item.Flags == o.Item.Flags &&
		h.Item.Expiry == o.Item.Expiry && h.Item.Stale == o.Item.Stale && h.Item.Won == o.Item.Won
}
