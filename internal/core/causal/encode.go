package causal

import (
	"bytes"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Head is the part of a record that the store keeps in the same form as for a strong key. The rest
// is the causal metadata. Item ignores flushes, and does not add up all legacy counters. A get must therefore decode
// a record that has several versions (HasMultipleVersions).
type Head struct {
	Ballot kv.Ballot // The newest dot
	Digest uint64    // see Record.Digest
	// Epoch is the winner's epoch. If it precedes the last flush, only late writes are visible.
	Epoch     kv.Epoch
	Tombstone bool
	Item      kv.Item // The winner
}

// Head returns the head of a record, which must have versions.
func (r *Record) Head() Head {
	h := Head{Ballot: r.MaxDot(), Digest: r.Digest()}
	var buf [4]sibling
	var all []sibling
	visible, _ := r.withoutSuperseded(0)
	if hasCounter(visible.Versions) {
		all = visible.appendWithCounters(buf[:0], Flush{})
	} else { // Every release must compute the same head, so it ignores legacy restarts, families and removals
		all = visible.combineVersions(buf[:0], Flush{}, 0)
	}
	if len(all) > 0 {
		h.Epoch, h.Item = all[0].epoch, all[0].item
		return h
	}
	h.Tombstone = true
	h.Epoch = r.LastWriteEpoch()
	return h
}

// Flags in the first byte of the causal metadata.
//
// Integers are little-endian. A dot or watermark takes 8 bytes. An interval takes 14: its first dot
// and its last counter. Equal records have equal encodings.
//
//	1      flags: which fields follow
//	1      extra flags, if any (feature level 4 and later)
//	8      watermark
//	14     one interval; or a 4-byte count and the intervals; omitted if just the newest dot
//	4      number of retries, if any; for each:
//	8+8      attempt, dot
//	4      number of removals, if any; for each:
//	14+8+8   interval, sum, Until
//	       for a single version, the fields that are not in the head:
//	8        value dot, unless it is the newest dot
//	8+8      attempt, clock; each omitted if 0
//	...      legacy removal, counter
//	4      or the number of versions; for each:
//	8+8      dot, value dot
//	4+1      epoch, flags; a tombstone omits the next two lines
//	4+8+8    client flags, expiration time, CAS unique
//	4+...    value, unless it equals the head's
//	8+8      attempt, clock; each omitted if 0
//	...      legacy removal, counter
//	       with extraLineages (feature level 11), for each version:
//	8+1      InvalidatedBy, number of intervals
//	14       each interval of the lineage
//
// Removals and counters need feature level 10. A counter is its flags (1 byte), origin, base, start, start time and
// expiration time (8 bytes each; origin and base omitted if 0, the expiration time unless it has expired), a 4-byte
// count, and the lanes. A lane is an interval and a sum (14+8 bytes). If any lane has a removed prefix, each is
// followed by that prefix (6+8 bytes).
//
// Without extraCounters, a counter is a legacy one: its origin and base (8 bytes each), a 2-byte count, and the
// entries. An entry is an interval and an 8-byte sum. A legacy removal (feature level 8 and later) is Until (8 bytes),
// a 4-byte count, the origins, a 2-byte count and the entries.
const (
	metaWatermark = 1 << iota
	metaNewestDot
	metaInterval
	metaIntervals
	metaValueDot
	metaCounter
	metaVersions
	metaExtras
)

// The extra flags. For a single version, they also hold versionAttempt, versionClock and versionRemoval.
const (
	extraRetries = 1 << iota
	extraRemovals
	extraCounters        // Some version has a Counter
	extraAwaitsWatermark // Record.AwaitedCounter is not 0
	extraLineages        // Some version has a Lineage or was invalidated

	recordExtras = extraRetries | extraRemovals | extraCounters | extraAwaitsWatermark | extraLineages
)

// The flags of a counter.
const (
	counterOrigin = 1 << iota
	counterBase
	counterExpired
	counterRevised
	counterRemovedPrefixes
)

// The flags of a version.
const (
	versionTombstone = 1 << iota
	versionStale
	versionWon
	versionCounter
	versionInHead
	versionAttempt
	versionClock
	versionRemoval
)

// The minimum encoded sizes in bytes. The decoder checks the length of a list against them.
const (
	intervalSize = 14
	retrySize    = 16
	versionSize  = 21
	entrySize    = intervalSize + 8
	removalSize  = entrySize + 8
)

// AppendCausalMeta appends the causal metadata of a record with head h. The record must have
// versions.
func (r *Record) AppendCausalMeta(dst []byte, h *Head) []byte {
	flagsPos := len(dst)
	dst = append(dst, 0)
	flags := byte(0)
	extras := r.extraFlags()
	if len(r.Versions) == 1 {
		extras |= r.Versions[0].stampFlags()
	}
	if extras != 0 {
		flags |= metaExtras
		dst = append(dst, extras)
	}
	if w := r.Seen.Watermark; w != (kv.Watermark{}) {
		flags |= metaWatermark
		dst = wire.AppendU64(dst, uint64(kv.MakeBallot(w.Counter, w.Seat)))
	}
	switch all := r.Seen.Intervals; {
	case len(all) == 1 && all[0] == dotInterval(h.Ballot):
		flags |= metaNewestDot
	case len(all) == 1:
		flags |= metaInterval
		dst = appendInterval(dst, all[0])
	case len(all) > 1:
		flags |= metaIntervals
		dst = wire.AppendList(dst, all, appendInterval)
	}
	if len(r.Seen.Retries) > 0 {
		dst = wire.AppendU32(dst, uint32(len(r.Seen.Retries)))
		for _, retry := range r.Seen.Retries {
			dst = wire.AppendU64(dst, uint64(retry.Attempt))
			dst = wire.AppendU64(dst, uint64(retry.Dot))
		}
	}
	if len(r.Seen.Removals) > 0 {
		dst = wire.AppendU32(dst, uint32(len(r.Seen.Removals)))
		for _, m := range r.Seen.Removals {
			dst = appendPrefix(wire.AppendU64(dst, uint64(kv.MakeBallot(m.First, m.Seat))), m.Prefix)
			dst = wire.AppendU64(dst, uint64(m.Until))
		}
	}
	if len(r.Versions) > 1 {
		flags |= metaVersions
		dst = wire.AppendU32(dst, uint32(len(r.Versions)))
		for i := range r.Versions {
			dst = r.Versions[i].appendTo(dst, h)
		}
	} else {
		v := &r.Versions[0]
		if v.ValueDot != v.Dot {
			flags |= metaValueDot
			dst = wire.AppendU64(dst, uint64(v.ValueDot))
		}
		dst = v.appendCounter(v.appendStamp(dst))
		flags |= wire.FlagIf(v.IsCounter(), metaCounter)
	}
	for i := 0; i < len(r.Versions) && extras&extraLineages != 0; i++ {
		dst = r.Versions[i].appendLineage(dst)
	}
	dst[flagsPos] = flags
	return dst
}

// extraFlags returns the extra flags that describe the whole record.
func (r *Record) extraFlags() byte {
	flags := wire.FlagIf(len(r.Seen.Retries) > 0, extraRetries)
	for i := range r.Versions {
		flags |= wire.FlagIf(len(r.Versions[i].Lineage) > 0 || r.Versions[i].InvalidatedBy != 0, extraLineages)
	}
	if !r.HasCounters() {
		return flags
	}
	return flags | wire.FlagIf(len(r.Seen.Removals) > 0, extraRemovals) |
		wire.FlagIf(hasCounter(r.Versions), extraCounters) | wire.FlagIf(r.AwaitedCounter() != 0, extraAwaitsWatermark)
}

// dotInterval returns the interval that contains only d.
func dotInterval(d Dot) Interval { return Interval{d.Seat(), d.Counter(), d.Counter()} }

func appendInterval(dst []byte, i Interval) []byte {
	dst = wire.AppendU64(dst, uint64(kv.MakeBallot(i.First, i.Seat)))
	return appendU48(dst, i.Last)
}

func appendU48(dst []byte, n uint64) []byte {
	return wire.AppendU16(wire.AppendU32(dst, uint32(n)), uint16(n>>32))
}

func appendPrefix(dst []byte, p Prefix) []byte {
	return wire.AppendU64(appendU48(dst, p.Last), uint64(p.Sum))
}

func (v *Version) appendTo(dst []byte, h *Head) []byte {
	dst = wire.AppendU64(dst, uint64(v.Dot))
	dst = wire.AppendU64(dst, uint64(v.ValueDot))
	dst = wire.AppendU32(dst, uint32(v.Epoch))
	if v.Tombstone {
		dst = append(dst, versionTombstone|v.stampFlags()|wire.FlagIf(v.IsCounter(), versionCounter))
		return v.appendCounter(v.appendStamp(dst))
	}
	flags := wire.FlagIf(v.Item.Stale, versionStale) | wire.FlagIf(v.Item.Won, versionWon) | v.stampFlags() |
		wire.FlagIf(v.IsCounter(), versionCounter) |
		wire.FlagIf(bytes.Equal(v.Item.Value, h.Item.Value), versionInHead)
	dst = append(dst, flags)
	dst = wire.AppendU32(dst, v.Item.Flags)
	dst = wire.AppendU64(dst, uint64(v.Item.Expiry))
	dst = wire.AppendU64(dst, v.Item.CAS)
	if flags&versionInHead == 0 {
		dst = wire.AppendU32(dst, uint32(len(v.Item.Value)))
		dst = append(dst, v.Item.Value...)
	}
	return v.appendCounter(v.appendStamp(dst))
}

func (v *Version) appendLineage(dst []byte) []byte {
	dst = append(wire.AppendU64(dst, uint64(v.InvalidatedBy)), byte(len(v.Lineage)))
	for _, i := range v.Lineage {
		dst = appendInterval(dst, i)
	}
	return dst
}

// appendCounter appends the version's counter, if it has one.
func (v *Version) appendCounter(dst []byte) []byte {
	switch {
	case v.Counter != nil:
		return v.Counter.appendTo(dst)
	case v.Legacy != nil:
		return v.Legacy.appendTo(dst)
	}
	return dst
}

func (c *Counter) flags() byte {
	flags := wire.FlagIf(c.Origin != 0, counterOrigin) | wire.FlagIf(c.Base != 0, counterBase) |
		wire.FlagIf(c.ExpiredAt != 0, counterExpired) | wire.FlagIf(c.IsRevised, counterRevised)
	for i := range c.Lanes {
		flags |= wire.FlagIf(c.Lanes[i].Removed != Prefix{}, counterRemovedPrefixes)
	}
	return flags
}

func (c *Counter) appendTo(dst []byte) []byte {
	flags := c.flags()
	dst = append(dst, flags)
	if c.Origin != 0 {
		dst = wire.AppendU64(dst, uint64(c.Origin))
	}
	if c.Base != 0 {
		dst = wire.AppendU64(dst, uint64(c.Base))
	}
	dst = wire.AppendU64(dst, uint64(c.Start))
	dst = wire.AppendU64(dst, c.StartedAt)
	if c.ExpiredAt != 0 {
		dst = wire.AppendU64(dst, uint64(c.ExpiredAt))
	}
	dst = wire.AppendU32(dst, uint32(len(c.Lanes)))
	for i := range c.Lanes {
		l := &c.Lanes[i]
		dst = appendPrefix(wire.AppendU64(dst, uint64(kv.MakeBallot(l.First, l.Seat))), l.Added)
		if flags&counterRemovedPrefixes != 0 {
			dst = appendPrefix(dst, l.Removed)
		}
	}
	return dst
}

func (v *Version) stampFlags() byte {
	return wire.FlagIf(v.Attempt != 0, versionAttempt) | wire.FlagIf(v.Clock != 0, versionClock) |
		wire.FlagIf(v.LegacyRemoval != nil, versionRemoval)
}

// appendStamp appends the version's attempt, clock and legacy removal, each only if it is set.
func (v *Version) appendStamp(dst []byte) []byte {
	if v.Attempt != 0 {
		dst = wire.AppendU64(dst, uint64(v.Attempt))
	}
	if v.Clock != 0 {
		dst = wire.AppendU64(dst, v.Clock)
	}
	if m := v.LegacyRemoval; m != nil {
		dst = wire.AppendU64(dst, m.Until)
		dst = wire.AppendU32(dst, uint32(len(m.Origins)))
		for _, origin := range m.Origins {
			dst = wire.AppendU64(dst, uint64(origin))
		}
		dst = appendEntries(dst, m.Entries)
	}
	return dst
}

func (c *LegacyCounter) appendTo(dst []byte) []byte {
	dst = wire.AppendU64(dst, uint64(c.Origin))
	dst = wire.AppendU64(dst, uint64(c.Base))
	return appendEntries(dst, c.Entries)
}

func appendEntries(dst []byte, entries []LegacyEntry) []byte {
	dst = wire.AppendU16(dst, uint16(len(entries)))
	for _, e := range entries {
		dst = appendInterval(dst, e.Interval)
		dst = wire.AppendU64(dst, uint64(e.Sum))
	}
	return dst
}
