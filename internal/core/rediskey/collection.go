package rediskey

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"

	"unkai/internal/core/wire"
)

const scoreLen = 8

// ErrMalformedCollection means that a memcached client stored something else under a collection's flags.
var ErrMalformedCollection = errors.New("the value is not a valid list, set or sorted set")

// Collection gives access by position to an encoded list, set or sorted set. The encoding is a sequence
// of members, each preceded by its length as an unsigned varint. In a sorted set, each member is followed
// by its score as a big-endian float64, and the order is that of Scored.Compare.
type Collection struct {
	Flags   uint32
	value   []byte
	offsets []uint32 // Of each member, and of the end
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
	const usualMemberLen = 16
	trailer := 0
	if flags == SortedSetFlags {
		trailer = scoreLen
	}
	offsets := make([]uint32, 1, 2+len(value)/usualMemberLen)
	for at := 0; at < len(value); {
		size, n := binary.Uvarint(value[at:])
		at += n + trailer
		if n <= 0 || at > len(value) || size > uint64(len(value)-at) {
			return Collection{}, ErrMalformedCollection
		}
		at += int(size)
		offsets = append(offsets, uint32(at))
	}
	return Collection{Flags: flags, value: value, offsets: offsets}, nil
}

// Len returns the number of members.
func (c *Collection) Len() int { return len(c.offsets) - 1 }

// Slice returns the encoding of the members from start up to, but not including, end. An append to the
// result does not change the collection.
func (c *Collection) Slice(start, end int) []byte {
	return c.value[c.offsets[start]:c.offsets[end]:c.offsets[end]]
}

// Member returns the member at a position.
func (c *Collection) Member(i int) []byte {
	member, _, _ := cutString(c.value[c.offsets[i]:]) // DecodeCollection has checked it
	return member
}

// Score returns the score at a position of a sorted set.
func (c *Collection) Score(i int) float64 {
	return math.Float64frombits(binary.BigEndian.Uint64(c.value[c.offsets[i+1]-scoreLen:]))
}

// Find returns the first position of a member, or -1.
func (c *Collection) Find(member []byte) int {
	for i := range c.Len() {
		if bytes.Equal(c.Member(i), member) {
			return i
		}
	}
	return -1
}
