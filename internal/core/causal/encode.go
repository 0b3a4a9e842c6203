package causal

import (
	"bytes"

	"unkai"
	"unkai/internal/core/wire"
)

// Head is the part of a record that the store keeps in the same form as for a strong key. The rest
// is the causal metadata. Item ignores flushes, and does not add up all counters. A get must therefore decode a
// record that has several versions (HasMultipleVersions).
type Head struct {
	Ballot unkai.Ballot // The newest dot
	Digest uint64       // see Record.Digest
	// Epoch is the winner's epoch. If it precedes the last flush, only late writes are visible.
	Epoch     unkai.Epoch
	Tombstone bool
	Item      unkai.Item // The winner
}

// Head returns the head of a record, which must have versions.
func (r *Record) Head() Head {
	h := Head{Ballot: r.MaxDot(), Digest: r.Digest()}
	var buf [4]sibling
	// Every release must compute the same head, so it ignores restarts, families and removals.
	if all := r.combineVersions(buf[:0], Flush{}, 0); len(all) > 0 {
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
//	       for a single version, the fields that are not in the head:
//	8        value dot, unless it is the newest dot
//	8+8      attempt, clock; each omitted if 0
//	...      removal, counter
//	4      or the number of versions; for each:
//	8+8      dot, value dot
//	4+1      epoch, flags; a tombstone has only a removal after them
//	4+8+8    client flags, expiration time, CAS unique
//	4+...    value, unless it equals the head's
//	8+8      attempt, clock; each omitted if 0
//	...      removal, counter
//
// A counter is its origin and base (8 bytes each), a 2-byte count, and the entries. An entry is an
// interval and an 8-byte sum. A removal (feature level 8 and later) is Until (8 bytes), a 4-byte count,
// the origins, a 2-byte count and the entries.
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

// The extra flags hold extraRetries and, for a single version, versionAttempt, versionClock and versionRemoval.
const extraRetries = 1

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
)

// AppendCausalMeta appends the causal metadata of a record with head h. The record must have
// versions.
func (r *Record) AppendCausalMeta(dst []byte, h *Head) []byte {
	flagsPos := len(dst)
	dst = append(dst, 0)
	flags := byte(0)
	extras := wire.FlagIf(len(r.Seen.Retries) > 0, extraRetries)
	if len(r.Versions) == 1 {
		extras |= r.Versions[0].stampFlags()
	}
	if extras != 0 {
		flags |= metaExtras
		dst = append(dst, extras)
	}
	if w := r.Seen.Watermark; w != (unkai.Watermark{}) {
		flags |= metaWatermark
		dst = wire.AppendU64(dst, uint64(unkai.MakeBallot(w.Counter, w.Seat)))
	}
	switch all := r.Seen.Intervals; {
	case len(all) == 1 && all[0] == dotInterval(h.Ballot):
		flags |= metaNewestDot
	case len(all) == 1:
		flags |= metaInterval
		dst = appendInterval(dst, all[0])
	case len(all) > 1:
		flags |= metaIntervals
		dst = wire.AppendU32(dst, uint32(len(all)))
		for _, i := range all {
			dst = appendInterval(dst, i)
		}
	}
	if len(r.Seen.Retries) > 0 {
		dst = wire.AppendU32(dst, uint32(len(r.Seen.Retries)))
		for _, retry := range r.Seen.Retries {
			dst = wire.AppendU64(dst, uint64(retry.Attempt))
			dst = wire.AppendU64(dst, uint64(retry.Dot))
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
		dst = v.appendStamp(dst)
		if v.Legacy != nil {
			flags |= metaCounter
			dst = v.Legacy.appendTo(dst)
		}
	}
	dst[flagsPos] = flags
	return dst
}

// dotInterval returns the interval that contains only d.
func dotInterval(d Dot) Interval { return Interval{d.Seat(), d.Counter(), d.Counter()} }

func appendInterval(dst []byte, i Interval) []byte {
	dst = wire.AppendU64(dst, uint64(unkai.MakeBallot(i.First, i.Seat)))
	dst = wire.AppendU32(dst, uint32(i.Last))
	return wire.AppendU16(dst, uint16(i.Last>>32))
}

func (v *Version) appendTo(dst []byte, h *Head) []byte {
	dst = wire.AppendU64(dst, uint64(v.Dot))
	dst = wire.AppendU64(dst, uint64(v.ValueDot))
	dst = wire.AppendU32(dst, uint32(v.Epoch))
	if v.Tombstone {
		return v.appendStamp(append(dst, versionTombstone|v.stampFlags()))
	}
	flags := wire.FlagIf(v.Item.Stale, versionStale) | wire.FlagIf(v.Item.Won, versionWon) | v.stampFlags() |
		wire.FlagIf(v.Legacy != nil, versionCounter) |
		wire.FlagIf(bytes.Equal(v.Item.Value, h.Item.Value), versionInHead)
	dst = append(dst, flags)
	dst = wire.AppendU32(dst, v.Item.Flags)
	dst = wire.AppendU64(dst, uint64(v.Item.Expiry))
	dst = wire.AppendU64(dst, v.Item.CAS)
	if flags&versionInHead == 0 {
		dst = wire.AppendU32(dst, uint32(len(v.Item.Value)))
		dst = append(dst, v.Item.Value...)
	}
	dst = v.appendStamp(dst)
	if v.Legacy != nil {
		dst = v.Legacy.appendTo(dst)
	}
	return dst
}

func (v *Version) stampFlags() byte {
	return wire.FlagIf(v.Attempt != 0, versionAttempt) | wire.FlagIf(v.Clock != 0, versionClock) |
		wire.FlagIf(v.LegacyRemoval != nil, versionRemoval)
}

// appendStamp appends the version's attempt, clock and removal, each only if it is set.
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
