package hold

import (
	"math"
	"sync/atomic"
)

// id identifies a hold in the cluster.
type id uint64

// Tag is the type of kv.Result.Hold. It is 0 for no hold, and otherwise identifies one hold or stands for several.
// It lets an owner skip the wait for its own hold.
type Tag = uint32

const several Tag = math.MaxUint32

func (id id) tag() Tag { return min(max(Tag(id), 1), several-1) }

// Merge returns the tag for the holds of both a and b.
func Merge(a, b Tag) Tag {
	if a == 0 || b == 0 || a == b {
		return a | b
	}
	return several
}

// index is a counting Bloom filter of the held keys, with one hash function. Every response consults it, so a lookup is
// one atomic load. A slot is the sum of one token for each held key. From the lowest bits up, a token has the count 1,
// a fingerprint of the key and the hold's tag. A slot with the count 1 therefore reveals both.
//
// Changes must not be concurrent.
type index struct {
	holds atomic.Int32
	slots *[numSlots]atomic.Uint64 // Allocated before holds first rises
}

const (
	slotBits  = 16
	numSlots  = 1 << slotBits
	countBits = 20
	countMask = 1<<countBits - 1
	tagShift  = 32
)

func tokenOf(tag Tag, hash uint64) uint64 {
	fingerprint := uint32(hash>>slotBits) << countBits
	return uint64(tag)<<tagShift | uint64(fingerprint) | 1
}

func (x *index) isEmpty() bool { return x.holds.Load() == 0 }

func (x *index) add(tag Tag, hashes []uint64) {
	if x.slots == nil {
		x.slots = new([numSlots]atomic.Uint64)
	}
	x.holds.Add(1)
	for _, hash := range hashes {
		x.slots[hash%numSlots].Add(tokenOf(tag, hash))
	}
}

func (x *index) remove(tag Tag, hashes []uint64) {
	for _, hash := range hashes {
		x.slots[hash%numSlots].Add(-tokenOf(tag, hash))
	}
	x.holds.Add(-1)
}

func (x *index) lookup(hash uint64) Tag {
	if x.isEmpty() {
		return 0
	}
	slot := x.slots[hash%numSlots].Load()
	tag := Tag(slot >> tagShift)
	switch {
	case slot&countMask > 1:
		return several
	case slot == tokenOf(tag, hash):
		return tag
	}
	return 0
}
