package causal

import (
	"bytes"

	"unkai"
	"unkai/internal/core/wire"
)

// Head is what a store keeps of a record as of any other. The rest is the tail, which
// get needs not read.
type Head struct {
	Ballot unkai.Ballot // the newest dot
	Digest uint64       // see Record.Digest; never below Ballot
	// Epoch of the winner. What is of an epoch before the last flush_all is gone, with
	// all that is in the tail.
	Epoch     unkai.Epoch
	Tombstone bool
	Item      unkai.Item // the winner
}

// Head of a record that has versions.
func (r *Record) Head() Head {
	h := Head{Ballot: r.MaxDot(), Digest: r.Digest()}
	var few [4]sibling
	if all := r.siblings(few[:0], 0); len(all) > 0 {
		h.Epoch, h.Item = all[0].epoch, all[0].item
		return h
	}
	h.Tombstone = true
	for i := range r.Versions {
		h.Epoch = max(h.Epoch, r.Versions[i].Epoch)
	}
	return h
}

// The tail. Integers are little-endian; a dot takes 8 bytes, as does a watermark, and
// an interval 14: its first dot and the counter of the last. Equal records have equal
// bytes.
//
//	1    marks: which parts follow
//	1    more marks, if there are extras; from cluster level 4 on
//	8    watermark
//	14   interval; or 4 bytes and so many of them; or none, if it is the newest dot
//	     4 bytes and so many retries, if there are any:
//	8+8    attempt, dot
//	     the only version, apart from what is in the head:
//	8      dot of its value, if it isn't the newest
//	8+8    attempt, clock, each unless it is 0
//	...    counter
//	     or 4 bytes and so many versions:
//	8+8    dot, value
//	4+1    epoch, marks
//	4+8+8  flags, expiry, unique, unless it is empty; and then
//	4+...  value, if it isn't the head's
//	8+8    attempt, clock, each unless it is 0
//	...    counter
//
// A counter is its origin and base, 8 bytes each, and after 2 bytes so many entries: an
// interval, and 8 for the sum.
const (
	tailWatermark = 1 << iota
	tailNewest
	tailInterval
	tailIntervals
	tailValue
	tailCounter
	tailVersions
	tailExtras
)

// The second byte of marks has extraRetries, and versionAttempt and versionClock of the only version.
const extraRetries = 1

const (
	versionEmpty = 1 << iota
	versionStale
	versionWon
	versionCounter
	versionInHead
	versionAttempt
	versionClock
)

const (
	intervalSize = 14
	retrySize    = 16
	versionSize  = 21
	entrySize    = intervalSize + 8
)

// AppendCausalMeta appends the tail of a record that has versions, given its head.
func (r *Record) AppendCausalMeta(dst []byte, h *Head) []byte {
	at := len(dst)
	dst = append(dst, 0)
	marks := byte(0)
	extras := mark(len(r.Seen.Retries) > 0, extraRetries)
	if len(r.Versions) == 1 {
		extras |= r.Versions[0].stampMarks()
	}
	if extras != 0 {
		marks |= tailExtras
		dst = append(dst, extras)
	}
	if w := r.Seen.Watermark; w != (unkai.Watermark{}) {
		marks |= tailWatermark
		dst = wire.AppendU64(dst, uint64(unkai.MakeBallot(w.Counter, w.Seat)))
	}
	switch all := r.Seen.Intervals; {
	case len(all) == 1 && all[0] == only(h.Ballot):
		marks |= tailNewest
	case len(all) == 1:
		marks |= tailInterval
		dst = appendInterval(dst, all[0])
	case len(all) > 1:
		marks |= tailIntervals
		dst = wire.AppendU32(dst, uint32(len(all)))
		for _, i := range all {
			dst = appendInterval(dst, i)
		}
	}
	if len(r.Seen.Retries) > 0 {
		dst = wire.AppendU32(dst, uint32(len(r.Seen.Retries)))
		for _, retry := range r.Seen.Retries {
			dst = wire.AppendU64(wire.AppendU64(dst, uint64(retry.Attempt)), uint64(retry.Dot))
		}
	}
	if len(r.Versions) > 1 {
		marks |= tailVersions
		dst = wire.AppendU32(dst, uint32(len(r.Versions)))
		for i := range r.Versions {
			dst = r.Versions[i].append(dst, h)
		}
	} else {
		v := &r.Versions[0]
		if v.ValueDot != v.Dot {
			marks |= tailValue
			dst = wire.AppendU64(dst, uint64(v.ValueDot))
		}
		dst = v.appendStamp(dst)
		if v.Counter != nil {
			marks |= tailCounter
			dst = v.Counter.append(dst)
		}
	}
	dst[at] = marks
	return dst
}

// only is the interval of one dot.
func only(d Dot) Interval { return Interval{d.Seat(), d.Counter(), d.Counter()} }

func appendInterval(dst []byte, i Interval) []byte {
	dst = wire.AppendU64(dst, uint64(unkai.MakeBallot(i.First, i.Seat)))
	return wire.AppendU16(wire.AppendU32(dst, uint32(i.Last)), uint16(i.Last>>32))
}

func (v *Version) append(dst []byte, h *Head) []byte {
	dst = wire.AppendU64(wire.AppendU64(dst, uint64(v.Dot)), uint64(v.ValueDot))
	dst = wire.AppendU32(dst, uint32(v.Epoch))
	if v.Tombstone {
		return append(dst, versionEmpty)
	}
	marks := mark(v.Item.Stale, versionStale) | mark(v.Item.Won, versionWon) | v.stampMarks() |
		mark(v.Counter != nil, versionCounter) | mark(bytes.Equal(v.Item.Value, h.Item.Value), versionInHead)
	dst = wire.AppendU32(append(dst, marks), v.Item.Flags)
	dst = wire.AppendU64(wire.AppendU64(dst, uint64(v.Item.Expiry)), v.Item.CAS)
	if marks&versionInHead == 0 {
		dst = append(wire.AppendU32(dst, uint32(len(v.Item.Value))), v.Item.Value...)
	}
	dst = v.appendStamp(dst)
	if v.Counter != nil {
		dst = v.Counter.append(dst)
	}
	return dst
}

func (v *Version) stampMarks() byte {
	return mark(v.Attempt != 0, versionAttempt) | mark(v.Clock != 0, versionClock)
}

func (v *Version) appendStamp(dst []byte) []byte {
	if v.Attempt != 0 {
		dst = wire.AppendU64(dst, uint64(v.Attempt))
	}
	if v.Clock != 0 {
		dst = wire.AppendU64(dst, v.Clock)
	}
	return dst
}

func mark(set bool, m byte) byte {
	if set {
		return m
	}
	return 0
}

func (c *Counter) append(dst []byte) []byte {
	dst = wire.AppendU64(wire.AppendU64(dst, uint64(c.Origin)), uint64(c.Base))
	dst = wire.AppendU16(dst, uint16(len(c.Entries)))
	for _, e := range c.Entries {
		dst = wire.AppendU64(appendInterval(dst, e.Interval), uint64(e.Sum))
	}
	return dst
}
