package disk

import (
	"math/bits"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/layout"
)

// memTableFilter finds the records that are not in Pebble's memtables, so that a lookup can skip
// those. Pebble has no such filter, and searching the memtables is half the cost of a lookup for a
// new key.
//
// A record's hash selects a slot, and a fingerprint of a few bits. The slot has the sequence number of the
// last batch that wrote one of its records, and the fingerprints of all that may be unflushed. A collision only
// causes an unnecessary search.
//
// The committer updates the filter just after Pebble has applied a batch. A read cannot miss a write
// in between, because it checks the pending writes in memory first (see the package comment), and a
// write stays pending until the filter has it. A read in between can still see a record that a range
// deletion has removed. That deletion's DropBucket has not returned yet, and later invalidates the cache.
type memTableFilter struct {
	slots []filterSlot // The length is a power of two
	// lastWide is the sequence number of the last wide batch. A wide batch, such as one with a range
	// deletion, counts as a write to every slot. Zero means that the memtables may hold writes with
	// unknown sequence numbers: those of the WAL that Open replayed, or of a large batch (addStaged).
	// No lookup then skips the memtables, and the next batch is wide.
	lastWide atomic.Uint64
	flushed  atomic.Uint64 // All batches up to this sequence number are in SSTables

	// Only the committer uses these fields.
	staged     []uint64 // Hashes of the records in the batch being committed
	stagedWide bool     // That batch is wide
}

// filterSlot is a Bloom filter of one word. It is cleared only after all of its records have been flushed.
type filterSlot struct {
	lastBatch    atomic.Uint64
	fingerprints atomic.Uint64
}

// memTableBytesPerSlot gives a memtable of the smallest records about one slot for each record.
const memTableBytesPerSlot = 128

// init allocates the slots. Their number is memTableBytes/memTableBytesPerSlot, rounded down to a
// power of two.
func (f *memTableFilter) init(memTableBytes uint64) {
	f.slots = make([]filterSlot, 1<<bits.Len64(memTableBytes/memTableBytesPerSlot/2))
}

// markEmpty records that the memtables hold no record. Call it before the first batch.
// It stores 1, which is below Pebble's first sequence number.
func (f *memTableFilter) markEmpty() {
	f.lastWide.Store(1)
	f.flushed.CompareAndSwap(0, 1)
}

// locate returns a record's slot and fingerprint. It mixes the hash, because the caller's hash may be weak.
func (f *memTableFilter) locate(hash uint64) (_ *filterSlot, fingerprint uint64) {
	mixed := mixHash(0 /* bucket */, hash)
	fingerprint = 1<<(mixed>>14%64) | 1<<(mixed>>20%64) | 1<<(mixed>>26%64)
	return &f.slots[mixed>>32&uint64(len(f.slots)-1)], fingerprint
}

// stageBatch collects the records of a batch before it is applied. Pebble may take its contents.
func (f *memTableFilter) stageBatch(b *pebble.Batch) {
	f.staged = f.staged[:0]
	f.stagedWide = f.lastWide.Load() == 0
	for r := b.Reader(); ; {
		kind, key, _, ok, err := r.Next()
		isRangeDelete := ok && kind == pebble.InternalKeyKindRangeDelete
		if err != nil || isRangeDelete {
			f.stagedWide = true
		}
		if !ok {
			return
		}
		if hash, _, isRecord := layout.SplitRecordKey(key); isRecord {
			f.staged = append(f.staged, hash)
		}
	}
}

// addStaged adds the staged batch after it was applied.
func (f *memTableFilter) addStaged(b *pebble.Batch) {
	seq := uint64(b.SeqNum())
	if seq == 0 { // Pebble took the contents of a large batch, so let the next batch stand for it
		f.lastWide.Store(0)
		return
	}
	if f.stagedWide {
		f.lastWide.Store(seq)
	}
	for _, hash := range f.staged {
		f.addRecord(hash, seq)
	}
}

func (f *memTableFilter) addRecord(hash, seq uint64) {
	slot, fingerprints := f.locate(hash)
	if slot.lastBatch.Load() > f.flushed.Load() {
		fingerprints |= slot.fingerprints.Load()
	}
	if fingerprints != slot.fingerprints.Load() { // An atomic store is far slower than a load
		slot.fingerprints.Store(fingerprints)
	}
	slot.lastBatch.Store(seq)
}

// onFlushEnd is called after Pebble has made a flush visible to new iterators.
func (f *memTableFilter) onFlushEnd(info *pebble.FlushInfo) {
	if info.Err != nil {
		return
	}
	for i := range info.Output {
		f.flushed.Store(max(f.flushed.Load(), uint64(info.Output[i].LargestSeqNum)))
	}
}

// canSkipMemTables reports whether an iterator that is created after the call finds the current
// record with a hash in the SSTables, if there is one.
func (f *memTableFilter) canSkipMemTables(hash uint64) bool {
	wide := f.lastWide.Load()
	flushed := f.flushed.Load()
	if wide == 0 || wide > flushed {
		return false
	}
	slot, fingerprint := f.locate(hash)
	return slot.lastBatch.Load() <= flushed || slot.fingerprints.Load()&fingerprint != fingerprint
}
