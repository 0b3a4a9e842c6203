package store

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"sync/atomic"
)

// Term is what a record can be found by: the number of an index, and a value whose order is
// that of what it stands for. Engines compare terms and know nothing else of them.
type Term struct {
	Index uint32
	Value [24]byte
}

// TermBounds are the first and the last that an index can have.
func TermBounds(index uint32) (first, last Term) {
	first.Index, last.Index = index, index
	for i := range last.Value {
		last.Value[i] = 0xff
	}
	return first, last
}

// Indexer says what records can be found by.
type Indexer struct {
	// Extract appends the terms of a record to dst. It is pure and quick, and keeps nothing. Of an
	// index it always gives the same: what else a record is to be found by is another index.
	Extract func(dst []Term, e Entry) []Term
	// ExtractNew returns the same as Of and may count the value. Engines call it for a value that they
	// store or index for the first time. nil: Of.
	ExtractNew func(dst []Term, e Entry) []Term
	// OnOutdated hears of a key whose record may have had terms that the one lacks which is about to take
	// its place, or is purged with them, or was refused after they were entered. It is quick, too: others wait
	// for a lock.
	OnOutdated func(hash uint64, key []byte)
	// MayBeUnindexed reports whether an earlier release may have stored a record without the terms that Of
	// gives. nil: none has.
	MayBeUnindexed func(r Record) bool
}

// AppendTerms appends the terms of a record, with ExtractNew if its value is new to the index.
func (t *Indexer) AppendTerms(dst []Term, e Entry, isNew bool) []Term {
	if isNew && t.ExtractNew != nil {
		return t.ExtractNew(dst, e)
	}
	return t.Extract(dst, e)
}

// IsIndexed reports whether the terms of a stored record certainly have their entries.
func (t *Indexer) IsIndexed(r *Record) bool { return t.MayBeUnindexed == nil || !t.MayBeUnindexed(*r) }

// MaxTermDiffLen is how long a value may be for its terms to be compared with those of the one that takes
// its place: others wait for the lock meanwhile.
const MaxTermDiffLen = 4 << 10

// DiffTerms are those terms of a record that the one it replaces does not have. The others were written with
// that one, or before, and no engine forgets what a record is found by. Most writes leave the fields as
// they are that have an index. Lists that have changed are compared place by place. It uses terms anew.
// The lists are the same if nothing is outdated. Unless the replaced ones were entered, all are added.
func DiffTerms[T comparable](terms, replaced []T, entered bool) (added []T, outdated bool) {
	if !entered {
		return terms, !slices.Equal(terms, replaced)
	}
	added = terms[:0]
	for i, x := range terms {
		if i >= len(replaced) || replaced[i] != x {
			added = append(added, x)
		}
	}
	return added, len(added) > 0 || len(replaced) > len(terms)
}

// Candidate says that a key with that hash has a term, or had it.
type Candidate struct {
	Term Term
	Hash uint64
	// Version is for Engine.RemoveTerms.
	Version uint32
}

// Next is the least candidate behind c: where Engine.Candidates goes on.
func (c Candidate) Next() Candidate {
	c.Version = 0
	if c.Hash++; c.Hash != 0 {
		return c
	}
	for i := len(c.Term.Value) - 1; i >= 0; i-- {
		if c.Term.Value[i]++; c.Term.Value[i] != 0 {
			return c
		}
	}
	c.Term.Index++
	return c
}

// TermEntry is a candidate as engines keep it: in an order that is that of its bytes.
type TermEntry [4 + 24 + 8]byte

// Entry of a term and a hash.
func (t *Term) Entry(hash uint64) (e TermEntry) {
	binary.BigEndian.PutUint32(e[:], t.Index)
	copy(e[4:], t.Value[:])
	binary.BigEndian.PutUint64(e[28:], hash)
	return e
}

// Checksum is a checksum.
func (e *TermEntry) Checksum() uint32 { return crc32.Checksum(e[:], castagnoli) }

// Candidate is the one that e keeps, without its version.
func (e *TermEntry) Candidate() (c Candidate) {
	c.Term.Index = binary.BigEndian.Uint32(e[:])
	copy(c.Term.Value[:], e[4:])
	c.Hash = binary.BigEndian.Uint64(e[28:])
	return c
}

// TermVersions count how often entries were written, by some bits of a checksum. So an engine
// knows whether an entry may have been written again since somebody saw it.
type TermVersions [1 << 18]atomic.Uint32

// Get is the version of an entry. Where there are none, nothing was written.
func (v *TermVersions) Get(e *TermEntry) uint32 {
	if v == nil {
		return 0
	}
	return v.slot(e.Checksum()).Load()
}

// Increment counts that an entry is written, before anybody can see the record it is for. It gives its
// checksum.
func (v *TermVersions) Increment(e *TermEntry) (sum uint32) {
	sum = e.Checksum()
	v.slot(sum).Add(1)
	return sum
}

func (v *TermVersions) slot(sum uint32) *atomic.Uint32 { return &v[sum%uint32(len(v))] }
