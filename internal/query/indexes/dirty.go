package indexes

import (
	"sync/atomic"

	"unkai/internal/core/wire"
)

// dirtySet is a bitmap of the hashes whose records have lost terms, and so may have stale entries. Hashes share
// bits, so it has false positives. Writes never remove index entries, so they mark the record here instead. A
// collection (gc.go) later checks the entries of the marked hashes.
type dirtySet struct {
	words [1 << 18]atomic.Uint64 // 2 MiB, indexed by the low 24 bits of a hash
	count atomic.Int64           // How often a record has lost terms
}

// bitOf returns the word that holds the bit of a hash, and the mask of that bit.
func (t *dirtySet) bitOf(hash uint64) (*atomic.Uint64, uint64) {
	return &t.words[hash>>6%uint64(len(t.words))], 1 << (hash % 64)
}

// markDirty records that a record has lost a term.
func (t *dirtySet) markDirty(hash uint64) {
	t.count.Add(1)
	t.setBit(hash)
}

// setBit includes a hash in the next collection, without counting it toward the threshold.
func (t *dirtySet) setBit(hash uint64) {
	if word, bit := t.bitOf(hash); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// takeAll moves the contents to a new set, and returns that set.
func (t *dirtySet) takeAll() *dirtySet {
	taken := new(dirtySet)
	taken.count.Store(t.count.Swap(0))
	for i := range t.words {
		taken.words[i].Store(t.words[i].Swap(0))
	}
	return taken
}

func (t *dirtySet) hasHash(hash uint64) bool {
	word, bit := t.bitOf(hash)
	return word.Load()&bit != 0
}

// addAll adds the contents of a set from takeAll to t again, after a failed collection.
func (t *dirtySet) addAll(taken *dirtySet) {
	t.count.Add(taken.count.Load())
	for i := range t.words {
		if word := taken.words[i].Load(); word != 0 {
			t.words[i].Or(word)
		}
	}
}

// A saved dirty set is a version byte and the 8-byte count, followed by the 4-byte index and the
// value of each nonzero word.
const checkpointVersion = 1

// Checkpoint returns the dirty set, for Config.SavedDirtySet at the next start. Call it after Run has
// returned and writes have stopped.
func (m *Maintainer) Checkpoint() []byte {
	if m.dirty == nil {
		return nil
	}
	out := wire.AppendU64([]byte{checkpointVersion}, uint64(m.dirty.count.Load()))
	for i := range m.dirty.words {
		if word := m.dirty.words[i].Load(); word != 0 {
			out = wire.AppendU64(wire.AppendU32(out, uint32(i)), word)
		}
	}
	return out
}

// restoreCheckpoint adds a saved set to t, and reports whether it was well formed.
func (t *dirtySet) restoreCheckpoint(data []byte) bool {
	in := wire.NewReader(data)
	if in.U8() != checkpointVersion {
		return false
	}
	t.count.Add(int64(in.U64()))
	for in.Len() > 0 {
		i, word := in.U32(), in.U64()
		if i >= uint32(len(t.words)) {
			return false
		}
		t.words[i].Or(word)
	}
	return !in.Failed()
}
