package disk

import (
	"bytes"

	"unkai"
	"unkai/internal/store"
)

// writeBuffer holds a shard's writes that are applied but not yet durable: either the queued ones
// or those of the group being committed. It owns its memory and reuses it for the next group.
type writeBuffer struct {
	data    []byte // Concatenated keys and records
	entries []pendingEntry
	index   []uint32 // Hash table of entry index + 1; its size is a power of two
	terms   []store.TermEntry
	// The writes to complete, in order. They can outnumber the live entries, because a later write
	// to a key replaces the earlier entry.
	writeList
	weight int64 // Sum of pendingWeight over those writes
}

type pendingEntry struct {
	mixed      uint64
	hash       uint64
	ballot     unkai.Ballot
	promise    unkai.Ballot
	due        int64  // store.DueTime
	oldDue     int64  // Due time of the record before this buffer's first write to the key
	key        uint32 // offsets in data
	record     uint32
	end        uint32
	slot       uint32
	payloadLen uint32 // store.Record.Len
	lastAccess uint32
	bucket     unkai.Bucket
	kind       store.Kind // KindNone for a purge
	dead       bool       // Replaced by a later entry
	fetched    bool
}

func (entry *pendingEntry) isPurge() bool { return entry.kind == store.KindNone }

func (p *writeBuffer) keyOf(entry *pendingEntry) []byte    { return p.data[entry.key:entry.record] }
func (p *writeBuffer) recordOf(entry *pendingEntry) []byte { return p.data[entry.record:entry.end] }

// findEntry returns a key's live entry, or nil.
func (p *writeBuffer) findEntry(id keyID, key []byte) *pendingEntry {
	if len(p.entries) == 0 {
		return nil
	}
	mask := uint32(len(p.index) - 1)
	for i := uint32(id.mixed) & mask; p.index[i] != 0; i = (i + 1) & mask {
		entry := &p.entries[p.index[i]-1]
		if entry.mixed == id.mixed && entry.bucket == id.bucket && bytes.Equal(p.keyOf(entry), key) {
			return entry
		}
	}
	return nil
}

// addWrite appends w. A zero Record means a purge.
func (p *writeBuffer) addWrite(id keyID, w *store.Write, terms []store.TermEntry, oldDue int64, now uint32) {
	entry := pendingEntry{
		mixed: id.mixed, hash: w.Hash, bucket: w.Bucket, kind: w.Record.Kind(), due: store.DueTime(&w.Record), oldDue: oldDue,
		ballot: w.Record.Ballot, promise: w.Record.Promise, lastAccess: now, fetched: w.Fetched, payloadLen: uint32(w.Record.Len()),
	}
	if w.LastAccess != 0 {
		entry.lastAccess = w.LastAccess
	}
	entry.key = uint32(len(p.data))
	p.data = append(p.data, w.Key...)
	entry.record = uint32(len(p.data))
	if !entry.isPurge() {
		p.data = store.AppendRecord(p.data, w.Key, &w.Record)
	}
	entry.end = uint32(len(p.data))

	if old := p.findEntry(id, w.Key); old != nil {
		old.dead = true
		entry.slot, entry.oldDue = old.slot, old.oldDue
		p.entries = append(p.entries, entry)
		p.index[entry.slot] = uint32(len(p.entries))
	} else {
		p.entries = append(p.entries, entry)
		if 2*len(p.entries) > len(p.index) {
			p.growIndex()
		} else {
			p.addToIndex(len(p.entries) - 1)
		}
	}

	p.terms = append(p.terms, terms...)
	p.weight += pendingWeight(w, terms)
	p.pushWrite(w)
}

func (p *writeBuffer) addToIndex(i int) {
	entry := &p.entries[i]
	mask := uint32(len(p.index) - 1)
	slot := uint32(entry.mixed) & mask
	for p.index[slot] != 0 {
		slot = (slot + 1) & mask
	}
	p.index[slot], entry.slot = uint32(i+1), slot
}

func (p *writeBuffer) growIndex() {
	p.index = make([]uint32, max(16, 2*len(p.index)))
	for i := range p.entries {
		if !p.entries[i].dead {
			p.addToIndex(i)
		}
	}
}

// Limits on the memory that a writeBuffer keeps between groups. It frees larger buffers after a
// burst.
const (
	maxRetainedBytes   = 1 << 20
	maxRetainedEntries = 8 << 10
)

// reset empties p and returns the writes to complete, and their weight. It divides the limits on
// retained memory by 2^retainShift.
func (p *writeBuffer) reset(retainShift uint8) (*store.Write, int64) {
	first, weight := p.takeWrites(), p.weight
	p.weight = 0
	if cap(p.data) > maxRetainedBytes>>retainShift || max(cap(p.entries), cap(p.terms)) > maxRetainedEntries>>retainShift {
		*p = writeBuffer{}
		return first, weight
	}
	for i := range p.entries {
		if entry := &p.entries[i]; !entry.dead {
			p.index[entry.slot] = 0
		}
	}
	p.data, p.entries, p.terms = p.data[:0], p.entries[:0], p.terms[:0]
	return first, weight
}
