package script

import (
	"hash/maphash"
	"math/bits"
)

// This file finds the entries of a table by their keys. A Go map cannot do that, because values are not comparable.

// maxUnindexed is the largest number of entries that a lookup searches linearly. Most tables are that small.
const maxUnindexed = 8

// hashSeed is random, so that a script cannot choose keys that collide.
var hashSeed = maphash.MakeSeed()

// hashKey returns the same hash for equal keys.
func hashKey(key value) uint64 {
	switch key.kind() {
	case kindText:
		return maphash.String(hashSeed, string(key.text()))
	case kindNumber:
		return maphash.Comparable(hashSeed, key.number())
	}
	return maphash.Comparable(hashSeed, key.address())
}

// locate returns the position of the entry with the given key, whose value may be nil. It charges nothing.
func (t *table) locate(key value) (position int, ok bool) {
	if t.index == nil {
		for i := range t.entries {
			if t.entries[i].key.equals(key) {
				return i, true
			}
		}
		return 0, false
	}
	mask := uint64(len(t.index) - 1)
	for slot := hashKey(key) & mask; t.index[slot] != 0; slot = (slot + 1) & mask {
		if i := int(t.index[slot]) - 1; t.entries[i].key.equals(key) {
			return i, true
		}
	}
	return 0, false
}

// addEntry appends an entry, whose key must be new. It charges nothing.
func (t *table) addEntry(key, v value) {
	if t.entries == nil {
		t.entries = make([]entry, 0, maxUnindexed/2)
	}
	t.entries = append(t.entries, entry{key, v})
	switch count := len(t.entries); {
	case count <= maxUnindexed:
	case 2*count <= len(t.index):
		t.indexEntry(count - 1)
	default:
		// Rebuild the index with twice the capacity of entries, rounded up to a power of two.
		t.index = make([]int32, 2<<bits.Len(uint(cap(t.entries)-1)))
		for i := range count {
			t.indexEntry(i)
		}
	}
}

func (t *table) indexEntry(position int) {
	mask := uint64(len(t.index) - 1)
	slot := hashKey(t.entries[position].key) & mask
	for t.index[slot] != 0 {
		slot = (slot + 1) & mask
	}
	t.index[slot] = int32(position + 1)
}
