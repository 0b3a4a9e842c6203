package causal

import (
	"bytes"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// This file decodes the format that encode.go describes. The store keeps an always-writable record in two
// parts. The Head holds one value, and the causal metadata holds the rest.

// Decode rebuilds a record from its head and causal metadata. The record's values alias both. It
// accepts only the canonical output of Head and AppendCausalMeta, and returns wire.ErrMalformed
// otherwise.
func Decode(h Head, meta []byte) (Record, error) {
	in := wire.NewReader(meta)
	flags := in.U8()
	var extras byte
	if flags&metaExtras != 0 {
		extras = in.U8()
		if extras == 0 || extras&^(recordExtras|versionAttempt|versionClock|versionRemoval) != 0 {
			in.Fail()
		}
	}
	// Most records have one version and one interval, so allocate them together.
	single := new(struct {
		version  [1]Version
		interval [1]Interval
	})
	var r Record
	if flags&metaWatermark != 0 {
		w := kv.Ballot(in.U64())
		r.Seen.Watermark = kv.Watermark{Counter: w.Counter(), Seat: w.Seat()}
		if w == 0 {
			in.Fail()
		}
	}
	switch flags & (metaNewestDot | metaInterval | metaIntervals) {
	case 0:
	case metaNewestDot:
		single.interval[0] = dotInterval(h.Ballot)
		r.Seen.Intervals = single.interval[:]
	case metaInterval:
		single.interval[0] = readInterval(in)
		r.Seen.Intervals = single.interval[:]
		if single.interval[0] == dotInterval(h.Ballot) {
			in.Fail()
		}
	case metaIntervals:
		n := readListLen(in, intervalSize, in.Len())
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
	if extras&extraRemovals != 0 {
		r.Seen.Removals = readRemovals(in)
	}
	if flags&metaVersions == 0 {
		v := &single.version[0]
		*v = Version{Dot: h.Ballot, ValueDot: h.Ballot, Epoch: h.Epoch, Tombstone: h.Tombstone, Item: h.Item}
		if flags&metaValueDot != 0 {
			v.ValueDot = Dot(in.U64())
			if v.ValueDot == v.Dot {
				in.Fail()
			}
		}
		v.readStamp(in, extras)
		if flags&metaCounter != 0 {
			v.readCounter(in, extras)
		}
		r.Versions = single.version[:]
	} else {
		if flags&(metaValueDot|metaCounter) != 0 || extras&^recordExtras != 0 {
			in.Fail()
		}
		n := readListLen(in, versionSize, MaxVersions)
		r.Versions = make([]Version, n)
		for i := range r.Versions {
			r.Versions[i].decodeFrom(in, &h, extras)
		}
	}
	for i := 0; i < len(r.Versions) && extras&extraLineages != 0; i++ {
		r.Versions[i].readLineage(in)
	}
	if err := in.Finish(); err != nil {
		return Record{}, err
	}
	if r.extraFlags() != extras&recordExtras || !r.isCanonical() || !h.isEqual(r.Head()) {
		return Record{}, wire.ErrMalformed
	}
	return r, nil
}

// readListLen reads a list length of at least 2. Single elements use a different encoding.
func readListLen(in *wire.Reader, size, limit int) int {
	n := in.ListLen(size, limit)
	if n < 2 {
		in.Fail()
		return 0
	}
	return n
}

func readInterval(in *wire.Reader) Interval {
	first := kv.Ballot(in.U64())
	return Interval{first.Seat(), first.Counter(), readU48(in)}
}

func readU48(in *wire.Reader) uint64 {
	low := uint64(in.U32())
	return low | uint64(in.U16())<<32
}

func readPrefix(in *wire.Reader) Prefix { return Prefix{readU48(in), int64(in.U64())} }

func (v *Version) decodeFrom(in *wire.Reader, h *Head, extras byte) {
	v.Dot = Dot(in.U64())
	v.ValueDot = Dot(in.U64())
	v.Epoch = kv.Epoch(in.U32())
	flags := in.U8()
	if flags&versionTombstone != 0 {
		v.Tombstone = true
		v.readStamp(in, flags)
		if flags&versionCounter != 0 {
			v.readCounter(in, extras)
		}
		if flags&(versionStale|versionWon|versionInHead) != 0 {
			in.Fail()
		}
		return
	}
	v.Item = kv.Item{
		Flags: in.U32(), Expiry: int64(in.U64()), CAS: in.U64(), Value: h.Item.Value,
		Stale: flags&versionStale != 0, Won: flags&versionWon != 0,
	}
	if flags&versionInHead == 0 {
		v.Item.Value = in.Next(int(in.U32()))
		if bytes.Equal(v.Item.Value, h.Item.Value) { // The encoder would have set versionInHead
			in.Fail()
		}
	}
	v.readStamp(in, flags)
	if flags&versionCounter != 0 {
		v.readCounter(in, extras)
	}
}

// readStamp reads the output of appendStamp. An attempt or a clock must not be 0.
func (v *Version) readStamp(in *wire.Reader, flags byte) {
	if flags&versionAttempt != 0 {
		v.Attempt = Attempt(in.U64())
	}
	if flags&versionClock != 0 {
		v.Clock = in.U64()
	}
	if flags&versionRemoval != 0 {
		v.LegacyRemoval = readLegacyRemoval(in)
	}
	got := v.stampFlags() &^ versionRemoval
	if got != flags&(versionAttempt|versionClock) {
		in.Fail()
	}
}

func (v *Version) readLineage(in *wire.Reader) {
	v.InvalidatedBy = Dot(in.U64())
	for range in.U8() {
		v.Lineage = append(v.Lineage, readInterval(in))
	}
}

func readRetries(in *wire.Reader) []Retry {
	retries := wire.ReadList(in, retrySize, maxRetries, func() Retry { return Retry{Attempt(in.U64()), Dot(in.U64())} })
	if len(retries) == 0 {
		in.Fail()
	}
	return retries
}

func readRemovals(in *wire.Reader) Removals {
	return wire.ReadList(in, removalSize, maxRemovals, func() Removal {
		first := Dot(in.U64())
		return Removal{first.Seat(), first.Counter(), readPrefix(in), Dot(in.U64())}
	})
}

// readCounter reads the output of appendCounter. extras holds the record's extra flags.
func (v *Version) readCounter(in *wire.Reader, extras byte) {
	if extras&extraCounters == 0 {
		v.Legacy = readLegacy(in)
		return
	}
	flags := in.U8()
	readIf := func(flag byte) uint64 {
		if flags&flag == 0 {
			return 0
		}
		return in.U64()
	}
	c := newCounter()
	c.Origin = Dot(readIf(counterOrigin))
	c.Base = int64(readIf(counterBase))
	c.Start = Dot(in.U64())
	c.StartedAt = in.U64()
	c.ExpiredAt = int64(readIf(counterExpired))
	c.IsRevised = flags&counterRevised != 0
	n := in.ListLen(entrySize, in.Len())
	c.Lanes = slices.Grow(c.Lanes, n)[:n]
	for i := range c.Lanes {
		first := Dot(in.U64())
		c.Lanes[i] = Lane{Seat: first.Seat(), First: first.Counter(), Added: readPrefix(in)}
		if flags&counterRemovedPrefixes != 0 {
			c.Lanes[i].Removed = readPrefix(in)
		}
	}
	if c.flags() != flags {
		in.Fail()
	}
	v.Counter = c
}

func readLegacy(in *wire.Reader) *LegacyCounter {
	return &LegacyCounter{Origin: Dot(in.U64()), Base: int64(in.U64()), Entries: readEntries(in)}
}

func readLegacyRemoval(in *wire.Reader) *LegacyRemoval {
	m := &LegacyRemoval{Until: in.U64()}
	for range in.ListLen(8, maxRemovedOrigins) {
		m.Origins = append(m.Origins, Dot(in.U64()))
	}
	m.Entries = readEntries(in)
	return m
}

func readEntries(in *wire.Reader) []LegacyEntry {
	n := int(in.U16())
	if n > in.Len()/entrySize {
		in.Fail()
		return nil
	}
	entries := make([]LegacyEntry, n)
	for i := range entries {
		entries[i] = LegacyEntry{readInterval(in), int64(in.U64())}
	}
	return entries
}

// isCanonical reports whether the record is sorted and satisfies its invariants.
func (r *Record) isCanonical() bool {
	if !areCanonicalIntervals(r.Seen.Intervals, r.Seen.Watermark) {
		return false
	}
	for n, retry := range r.Seen.Retries {
		isSorted := n == 0 || compareRetries(r.Seen.Retries[n-1], retry) < 0
		if !isSorted || r.Seen.Watermark.Covers(retry.Dot) {
			return false
		}
	}
	for n, m := range r.Seen.Removals {
		previous := &r.Seen.Removals[max(n-1, 0)]
		isSorted := n == 0 || previous.Seat < m.Seat || (compareRemovals(*previous, m) < 0 && previous.Last < m.Last)
		if !isSorted || m.First > m.Last || r.Seen.Watermark.Covers(m.Until) {
			return false
		}
	}
	hasCounters := r.HasCounters()
	for n := range r.Versions {
		v := &r.Versions[n]
		isSorted := n == 0 || compareVersions(&r.Versions[n-1], v) < 0
		mixesFormats := hasCounters && v.isLegacy()
		if !isSorted || mixesFormats || !v.isCanonical(&r.Seen) {
			return false
		}
	}
	return true
}

// areCanonicalIntervals reports whether the intervals are sorted, apart from each other, and above w.
func areCanonicalIntervals(all []Interval, w kv.Watermark) bool {
	for n, i := range all {
		if i.First > i.Last || i.First <= coveredCounter(w, i.Seat) {
			return false
		}
		if n == 0 {
			continue
		}
		prev := all[n-1]
		touchesPrev := prev.Seat == i.Seat && i.First <= prev.Last+1
		if prev.Seat > i.Seat || touchesPrev {
			return false
		}
	}
	return true
}

// isCanonical reports whether a version is valid in a record with the given context.
func (v *Version) isCanonical(seen *Context) bool {
	switch {
	case v.ValueDot == 0, v.ValueDot > v.Dot:
		return false
	case !seen.Has(v.Dot), !seen.Has(v.ValueDot), seen.Cancels(v.Attempt):
		return false
	case v.Tombstone == v.Item.Exists(), !areCanonicalIntervals(v.Lineage, kv.Watermark{}):
		return false
	case v.Tombstone && (v.Attempt != 0 || v.Legacy != nil), v.isBareTombstone() && v.Clock != 0:
		return false
	case v.Counter != nil && !v.Counter.isCanonical(v.Tombstone, seen):
		return false
	case v.Legacy != nil && !areCanonical(v.Legacy.Entries):
		return false
	}
	return v.LegacyRemoval == nil || areCanonical(v.LegacyRemoval.Entries)
}

// isCanonical reports whether a counter is valid in a record with the given context. isExpired means that its version
// is a tombstone, because only the tombstone of an expiration keeps a counter.
func (c *Counter) isCanonical(isExpired bool, seen *Context) bool {
	for n := range c.Lanes {
		l, previous := &c.Lanes[n], &c.Lanes[max(n-1, 0)]
		isLater := previous.First < l.First && previous.Added.Last < l.Added.Last
		isSorted := n == 0 || previous.Seat < l.Seat || (previous.Seat == l.Seat && isLater)
		if !isSorted || l.firstLive() > l.Added.Last {
			return false
		}
	}
	_, hasRemovedIncrements := seen.Removals.applyTo(c.Lanes)
	return !hasRemovedIncrements && isExpired == (c.ExpiredAt != 0)
}

func areCanonical(entries []LegacyEntry) bool {
	for n, e := range entries {
		isSorted := n == 0 || compareEntries(entries[n-1], e) < 0
		if !isSorted || e.First > e.Last {
			return false
		}
	}
	return true
}

func (h *Head) isEqual(o Head) bool {
	a, b := &h.Item, &o.Item
	isSameRecord := h.Ballot == o.Ballot && h.Digest == o.Digest && h.Epoch == o.Epoch && h.Tombstone == o.Tombstone
	isSameMeta := a.CAS == b.CAS && a.Flags == b.Flags && a.Expiry == b.Expiry
	isSameState := a.Stale == b.Stale && a.Won == b.Won
	return isSameRecord && isSameMeta && isSameState && bytes.Equal(a.Value, b.Value)
}
