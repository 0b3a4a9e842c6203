package disk

import (
	"bytes"
	"cmp"

	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// writeBuffer holds a shard's writes that are applied but not yet durable: either the queued ones
// or those of the commit group being committed. It owns its memory and reuses it for the next commit group.
type writeBuffer struct {
	data    []byte // Concatenated keys and records
	entries []pendingEntry
	index   []uint32 // Hash table of entry index + 1; its size is a power of two
	terms   []store.TermEntry
	// The writes to complete, in order. They can outnumber the live entries, because a later write
	// to a key replaces the earlier entry. The list also holds the barriers for single keys.
	writeList
	weight int64 // Sum of pendingWeight over those writes
}

// pendingEntry describes one write in a writeBuffer. It is live until a later write to its key
// replaces it.
type pendingEntry struct {
	mixed      uint64 // See mixHash
	hash       uint64
	ballot     kv.Ballot
	promise    kv.Ballot
	due        int64  // Time of the entry in the due index
	oldDue     int64  // The same before this buffer's first write to the key
	key        uint32 // key, record and end are offsets in data
	record     uint32
	end        uint32
	slot       uint32 // Position in index
	payloadLen uint32 // store.Record.Len
	lastAccess uint32
	bucket     kv.Bucket
	kind       store.Kind // KindNone for a purge
	dead       bool       // Replaced by a later entry
	fetched    bool
	skipsCache bool       // The record does not enter the cache after its commit
	body       bodyChange // Includes the changes of the entries that this one replaced
	hasPurge   bool       // This entry or one that it replaced is a purge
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

// addWrite appends w, which replaces old with next.
func (p *writeBuffer) addWrite(id keyID, w *store.Write, next *replacement, old *recordState) {
	entry := pendingEntry{
		mixed:      id.mixed,
		hash:       w.Hash,
		bucket:     w.Bucket,
		kind:       next.record.Kind(),
		due:        next.due,
		oldDue:     old.due,
		ballot:     next.record.Ballot,
		promise:    next.record.Promise,
		lastAccess: next.lastAccess,
		fetched:    w.Fetched,
		skipsCache: next.skipsCache,
		payloadLen: uint32(next.payloadLen()),
	}
	entry.hasPurge = entry.isPurge()
	entry.key = uint32(len(p.data))
	p.data = append(p.data, w.Key...)
	entry.record = uint32(len(p.data))
	if !entry.isPurge() {
		p.data = appendStored(p.data, w.Key, &next.record, next.extension)
	}
	if len(next.pendingBody) > 0 {
		p.data = append(p.data, next.pendingBody...)
	}
	entry.end = uint32(len(p.data))
	switch {
	case next.extension.ValueLen > 0: // The write keeps the stored body
	case store.IsSplit(p.recordOf(&entry)):
		entry.body = bodyWritten
	case old.mayHaveBody:
		entry.body = bodyDeleted
	}

	if prev := p.findEntry(id, w.Key); prev != nil {
		prev.dead = true
		entry.slot, entry.oldDue = prev.slot, prev.oldDue
		entry.body = cmp.Or(entry.body, prev.body)
		entry.hasPurge = entry.hasPurge || prev.hasPurge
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

	if len(next.terms) > 0 {
		p.terms = append(p.terms, next.terms...)
	}
	p.weight += next.pendingWeight(w.Key)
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

// Limits on the memory that a writeBuffer keeps between commit groups. It frees larger buffers after a
// burst.
const (
	maxRetainedBytes   = 1 << 20
	maxRetainedEntries = 8 << 10
)

// reset empties p and returns the writes to complete, and their weight. It divides the limits on
// retained memory by 2^retainShift.
func (p *writeBuffer) reset(retainShift uint8) (*store.Write, int64) {
	first := p.takeWrites()
	weight := p.weight
	p.weight = 0
	if cap(p.data) > maxRetainedBytes>>retainShift ||
		max(cap(p.entries), cap(p.terms)) > maxRetainedEntries>>retainShift {
		*p = writeBuffer{}
		return first, weight
	}
	for i := range p.entries {
		if entry := &p.entries[i]; !entry.dead {
			p.index[entry.slot] = 0
		}
	}
	p.data = p.data[:0]
	p.entries = p.entries[:0]
	p.terms = p.terms[:0]
	return first, weight
}

// checkEntry checks that committing an entry leaves its record, body and due entry consistent.
func (p *writeBuffer) checkEntry(entry *pendingEntry) {
	key, raw := p.keyOf(entry), p.recordOf(entry)
	if due := store.PeekDueTime(key, raw); due != entry.due {
		invariants.Fail("key %q is indexed at %d, but its record says %d", key, entry.due, due)
	}
	_, body := store.CutHeader(raw)
	writesEmptyBody := entry.body == bodyWritten && len(body) == 0
	deletesNeededBody := entry.body == bodyDeleted && store.IsSplit(raw)
	if writesEmptyBody || deletesNeededBody {
		invariants.Fail("key %q would lose its body", key)
	}
}
