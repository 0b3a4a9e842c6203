package rediskey

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"unkai/internal/core/wire"
)

const scoreLen = 8

// ErrMalformedCollection means that a memcached client stored something else under a collection's flags.
var ErrMalformedCollection = errors.New("the value is not a valid list, set or sorted set")

// Collection gives access by position to an encoded list, set, sorted set or hash. The encoding is a sequence
// of members, each preceded by its length as an unsigned varint. In a sorted set, each member is followed
// by its score as a big-endian float64, and the order is that of Scored.Compare. The members of a hash are the names
// of its fields, each followed by its value (AppendHash).
type Collection struct {
	Flags   uint32
	value   []byte
	offsets []uint32     // Of each member, and of the end
	index   *memberIndex // Nil unless the collection comes from Indexed
}

// Scored is a member of a sorted set.
type Scored struct {
	Member []byte
	Score  float64
}

// Compare orders members by score, and then by their bytes.
func (s Scored) Compare(other Scored) int {
	if order := cmp.Compare(s.Score, other.Score); order != 0 {
		return order
	}
	return bytes.Compare(s.Member, other.Member)
}

// AppendMembers appends members to an encoded list or set.
func AppendMembers(value []byte, members ...[]byte) []byte {
	for _, member := range members {
		value = wire.AppendBytes(value, member)
	}
	return value
}

// AppendScored appends a member to an encoded sorted set. The caller keeps the order.
func AppendScored(value []byte, s Scored) []byte {
	return binary.BigEndian.AppendUint64(wire.AppendBytes(value, s.Member), math.Float64bits(s.Score))
}

// DecodeCollection returns a Collection that aliases value.
func DecodeCollection(flags uint32, value []byte) (Collection, error) {
	offsets := make([]uint32, 1, 16)
	strings, trailer := 1, 0 // Of each entry
	switch flags {
	case SortedSetFlags:
		trailer = scoreLen
	case HashFlags:
		strings = 2
	}
	for at := 0; at < len(value); {
		first, last := at, at // The offsets of the entry's lengths
		isShort := true       // Each length takes one byte
		for range strings {
			last = at
			if at < len(value) && value[at] < 0x80 {
				at += 1 + int(value[at])
			} else {
				at, isShort = skipString(value, at), false
			}
		}
		at += trailer
		offsets = append(growOffsets(offsets, at, len(value)), uint32(at))
		if isShort {
			offsets, at = appendSimilar(offsets, value, first, last, at)
		}
	}
	switch end := offsets[len(offsets)-1]; {
	case int(end) == len(value):
		return Collection{Flags: flags, value: value, offsets: offsets}, nil
	case flags == HashFlags:
		return Collection{}, ErrMalformedHash
	}
	return Collection{}, ErrMalformedCollection
}

// growOffsets makes space for another offset. It assumes that the entries after offset at have the same mean size as
// the earlier ones. The result is rarely copied again, and takes at most half as much memory as the remaining value.
func growOffsets(offsets []uint32, at, valueLen int) []uint32 {
	if len(offsets) < cap(offsets) {
		return offsets
	}
	const minMeanSize = 8
	remaining := max(valueLen-at, 0) / max(at/len(offsets), minMeanSize)
	return slices.Grow(offsets, 1+remaining)
}

// appendSimilar skips the entries from offset at on that have the same lengths as the previous one, and appends their
// ends while offsets has space. IDs and timestamps form such runs. The CPU can check their entries in parallel, because
// it knows the offsets.
func appendSimilar(offsets []uint32, value []byte, first, last, at int) (_ []uint32, end int) {
	size, distance := at-first, last-first
	if at+size > len(value) { // Also if the previous entry is malformed
		return offsets, at
	}
	firstLen, lastLen := value[first], value[last]
	// Both slices have the same length, so the loop needs no bounds checks.
	lasts := value[at+distance : len(value)-size+distance+1]
	firsts := value[at:][:len(lasts)]
	free := offsets[len(offsets):cap(offsets)]
	n, skipped := 0, uint(0)
	for ; n < len(free) && skipped < uint(len(lasts)); n++ {
		if firsts[skipped] != firstLen || lasts[skipped] != lastLen {
			break
		}
		skipped += uint(size)
		free[n] = uint32(at) + uint32(skipped)
	}
	return offsets[:len(offsets)+n], at + int(skipped)
}

// skipString returns the end of the string that starts at an offset. The result exceeds len(value) if there is none.
func skipString(value []byte, at int) int {
	_, rest, err := cutString(value[min(at, len(value)):])
	if err != nil {
		return len(value) + 1
	}
	return len(value) - len(rest)
}

// Value returns the encoded collection.
func (c *Collection) Value() []byte { return c.value }

// Len returns the number of members.
func (c *Collection) Len() int { return len(c.offsets) - 1 }

// Slice returns the encoding of the members from start up to, but not including, end. An append to the
// result does not change the collection.
func (c *Collection) Slice(start, end int) []byte {
	return c.value[c.offsets[start]:c.offsets[end]:c.offsets[end]]
}

// Member returns the member at a position.
func (c *Collection) Member(i int) []byte {
	encoded := c.value[c.offsets[i]:]
	if end := 1 + int(encoded[0]); end <= 0x80 { // The length takes one byte
		return encoded[1:end:end]
	}
	member, _, _ := cutString(encoded) // DecodeCollection has checked it
	return member
}

// FieldValue returns the value at a position of a hash.
func (c *Collection) FieldValue(i int) []byte {
	_, rest, _ := cutString(c.value[c.offsets[i]:]) // DecodeCollection has checked it
	value, _, _ := cutString(rest)
	return value
}

// Score returns the score at a position of a sorted set.
func (c *Collection) Score(i int) float64 {
	return math.Float64frombits(binary.BigEndian.Uint64(c.value[c.offsets[i+1]-scoreLen:]))
}

// Find returns the first position of a member, or -1.
func (c *Collection) Find(member []byte) int {
	if c.index != nil {
		return c.index.find(c, member)
	}
	encoded := wire.AppendBytes(make([]byte, 0, 64), member)
	// Members tend to share their first bytes, so the last two rule out most of them.
	value, last, other := c.value, len(encoded)-1, max(len(encoded)-2, 0)
	lastByte, otherByte := encoded[last], encoded[other]
	for i, offset := range c.offsets[:c.Len()] {
		at := int(offset)
		if at+last >= len(value) {
			break
		}
		if (value[at+last]^lastByte)|(value[at+other]^otherByte) == 0 && bytes.HasPrefix(value[at:], encoded) {
			return i
		}
	}
	return -1
}
