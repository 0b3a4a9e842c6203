package rediskey

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"slices"
)

// memberIndex is a hash table of a collection's members, with linear probing. It holds no pointers, and needs a
// fraction of the memory of a map.
type memberIndex struct {
	seed  maphash.Seed
	slots []uint32 // 1 + a position, or 0; at most half are in use
}

// Indexed returns a copy of c in which Find takes constant time. It shares no memory with c, and is safe for
// concurrent use. The seed keeps clients from choosing members that collide.
func (c *Collection) Indexed(seed maphash.Seed) *Collection {
	own := &Collection{Flags: c.Flags, value: bytes.Clone(c.value), offsets: slices.Clone(c.offsets)}
	if c.Flags == ListFlags { // Its commands use positions
		return own
	}
	x := &memberIndex{seed: seed, slots: make([]uint32, 1<<bits.Len(uint(2*c.Len())))}
	for i := range c.Len() {
		if slot := x.findSlot(own, own.Member(i)); *slot == 0 {
			*slot = uint32(i + 1)
		}
	}
	own.index = x
	return own
}

// IsIndexed reports whether Find takes constant time.
func (c *Collection) IsIndexed() bool { return c.index != nil }

// Size returns the memory of c in bytes.
func (c *Collection) Size() int {
	size := cap(c.value) + 4*cap(c.offsets)
	if c.index != nil {
		size += 4 * len(c.index.slots)
	}
	return size
}

// findSlot returns the slot of a member, or the free slot in which it belongs.
func (x *memberIndex) findSlot(c *Collection, member []byte) *uint32 {
	for i := maphash.Bytes(x.seed, member); ; i++ {
		slot := &x.slots[i&uint64(len(x.slots)-1)]
		if *slot == 0 || bytes.Equal(c.Member(int(*slot-1)), member) {
			return slot
		}
	}
}

func (x *memberIndex) find(c *Collection, member []byte) int { return int(*x.findSlot(c, member)) - 1 }
