package store

import (
	"encoding/binary"
	"hash/crc32"
	"sync/atomic"
)

// This file defines what the engines share for secondary indexes. An index entry pairs a term with the hash
// of a key whose record has that term. A write only adds entries, so a query must check each candidate
// against its record. The stale entries are removed later (Engine.RemoveTerms).

// Term is a secondary index key: an index number and an order-preserving encoding of the indexed
// value. Engines only compare terms.
type Term struct {
	Index uint32
	Value [24]byte
}

// TermBounds returns the lowest and highest possible terms of an index.
func TermBounds(index uint32) (first, last Term) {
	first.Index, last.Index = index, index
	for i := range last.Value {
		last.Value[i] = 0xff
	}
	return first, last
}

// Indexer derives index terms from records.
type Indexer struct {
	// Extract appends a record's terms to dst. It must be pure and fast, and must not retain its
	// arguments. Its output for an index must never change; different terms require a new index.
	// The terms of a strong item depend only on its key and value.
	Extract func(dst []Term, e Entry) []Term
	// ExtractNew returns the same terms as Extract and may also update counters. Engines call it
	// for a value that they store or index for the first time. If it is nil, they call Extract.
	ExtractNew func(dst []Term, e Entry) []Term
	// OnOutdated is called for a key that may have stale index entries: its record is being
	// replaced by one with other terms, or is purged, or was rejected after its terms were written.
	// It runs under a lock, so it must be fast.
	OnOutdated func(hash uint64, key []byte)
}

// AppendTerms appends the terms of a record, with ExtractNew if its value is new to the index.
func (t *Indexer) AppendTerms(dst []Term, e Entry, isNew bool) []Term {
	if isNew && t.ExtractNew != nil {
		return t.ExtractNew(dst, e)
	}
	return t.Extract(dst, e)
}

// MaxTermDiffLen is the maximum length of a replaced value whose terms are compared with the new
// value's. The comparison runs under a lock.
// For a longer value, the engine writes all new terms and reports the key as outdated.
const MaxTermDiffLen = 4 << 10

// DiffTerms returns the terms of a new record that must be written, and whether entries of the
// replaced record may now be stale. It compares the lists position by position and reuses the
// memory of terms.
//
// Unchanged terms, the common case, need no write because engines never remove entries on their
// own. If outdated is false, the lists are equal.
func DiffTerms[T comparable](terms, replaced []T) (added []T, outdated bool) {
	added = terms[:0]
	for i, x := range terms {
		if i >= len(replaced) || replaced[i] != x {
			added = append(added, x)
		}
	}
	return added, len(added) > 0 || len(replaced) > len(terms)
}

// Candidate is an index match: a key with this hash has the term, or once had it.
type Candidate struct {
	Term Term
	Hash uint64
	// Version lets Engine.RemoveTerms detect that the entry was written again.
	Version uint32
}

// Next returns the lowest candidate after c, at which Engine.ScanCandidates can resume.
func (c Candidate) Next() Candidate {
	c.Version = 0
	// Increment the hash, and carry an overflow into the term.
	c.Hash++
	if c.Hash != 0 {
		return c
	}
	for i := len(c.Term.Value) - 1; i >= 0; i-- {
		c.Term.Value[i]++
		if c.Term.Value[i] != 0 {
			return c
		}
	}
	c.Term.Index++
	return c
}

// TermEntry is the stored form of a candidate. Its byte order is the candidate order.
type TermEntry [4 + 24 + 8]byte

// Entry returns the index entry for the term and a hash.
func (t *Term) Entry(hash uint64) (e TermEntry) {
	binary.BigEndian.PutUint32(e[:], t.Index)
	copy(e[4:], t.Value[:])
	binary.BigEndian.PutUint64(e[28:], hash)
	return e
}

// Checksum returns the CRC-32C of the entry.
func (e *TermEntry) Checksum() uint32 { return crc32.Checksum(e[:], castagnoli) }

// Candidate decodes the entry. The result has no version.
func (e *TermEntry) Candidate() (c Candidate) {
	c.Term.Index = binary.BigEndian.Uint32(e[:])
	copy(c.Term.Value[:], e[4:])
	c.Hash = binary.BigEndian.Uint64(e[28:])
	return c
}

// TermVersions counts writes of index entries, in slots chosen by checksum. An engine uses it to
// detect that an entry may have been written again since it was scanned.
// Two entries that share a slot can only postpone a removal. The table takes 1 MiB.
type TermVersions [1 << 18]atomic.Uint32

// Get returns the version of an entry, or 0 if v is nil.
func (v *TermVersions) Get(e *TermEntry) uint32 {
	if v == nil {
		return 0
	}
	return v.slot(e.Checksum()).Load()
}

// Increment counts a write of an entry and returns the entry's checksum. Call it before the entry's
// record becomes visible.
func (v *TermVersions) Increment(e *TermEntry) (checksum uint32) {
	checksum = e.Checksum()
	v.slot(checksum).Add(1)
	return checksum
}

func (v *TermVersions) slot(checksum uint32) *atomic.Uint32 { return &v[checksum%uint32(len(v))] }
