package memory

import (
	"math/bits"
	"unsafe"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A partition's primary index uses extendible hashing: a directory of tables, each for the tags
// with one prefix. A table occupies one slot and uses open addressing with linear probing. The home
// index increases with the tag, so a scan by tag range is unaffected when a table grows or splits.
//
// An entry holds a tag, a parity bit and a loc. Zero means empty. The parity bit exposes any single flipped bit to
// a probe, so a record with a corrupt entry is not mistaken for an absent one.
const (
	tagBits   = 31
	tagMask   = 1<<tagBits - 1
	tagShift  = 64 - tagBits
	parityBit = 1 << 32

	minTable = 64 / 8      // In entries; one cache line
	maxTable = maxSlot / 8 // In entries; the largest slot
	// A partition has at most 1<<maxDepth tables. Needing more implies hash collisions that are not
	// random.
	maxDepth = 16
)

type entry uint64

func makeEntry(tag, loc uint32) entry {
	e := entry(tag)<<tagShift | entry(loc)
	if bits.OnesCount64(uint64(e))%2 == 1 {
		e |= parityBit
	}
	return e
}

func (e entry) tag() uint32    { return uint32(e >> tagShift) }
func (e entry) loc() uint32    { return uint32(e) }
func (e entry) isIntact() bool { return bits.OnesCount64(uint64(e))%2 == 0 }

// table describes one hash table. Of the directory elements that share its prefix, only the first
// is kept up to date.
type table struct {
	loc   uint32
	size  uint16 // capacity in entries
	used  uint16
	depth uint8 // length of the prefix, in bits
	// shared means that a snapshot reads the table, so it must be copied before a change.
	shared bool
	// corrupt means that an entry failed its parity check. Any key that is not found may have been
	// in that entry.
	corrupt bool
}

// partition holds the records and hash tables of a bucket, or of a fraction of one.
type partition struct {
	dir    []table  // indexed by the upper bits of the tag
	depth  uint8    // log2(len(dir))
	first  [1]table // backs dir until the first split, which saves a cache miss
	pins   *pinSet  // nil until the first pin
	counts store.Counts
	due    dueSummary
}

// tableFor returns the table for a tag, or nil if the partition is empty.
func (p *partition) tableFor(tag uint32) *table {
	if p.dir == nil {
		return nil
	}
	i := tag >> (tagBits - p.depth)
	span := uint32(1) << (p.depth - p.dir[i].depth) // directory elements that share the table
	return &p.dir[i&^(span-1)]
}

// homeIndex returns the index at which probing for a tag starts.
func (t *table) homeIndex(tag uint32) int {
	return int(uint64(tag<<t.depth&tagMask) * uint64(t.size) >> tagBits)
}

func (v *memoryView) tableEntries(t *table) []entry {
	return unsafe.Slice((*entry)(unsafe.Pointer(&v.memoryAt(t.loc)[0])), int(t.size))
}

// recordRef locates a record and its entry. It is valid while the shard stays locked.
type recordRef struct {
	t      *table
	index  int // of the entry in t
	loc    uint32
	header header
}

type lookupStatus uint8

const (
	keyAbsent lookupStatus = iota
	keyPresent
	keyUnknown // corruption prevents a definite result
)

// findRecord looks up key. If it does not find the key and has seen corruption, it returns
// keyUnknown instead of keyAbsent.
func (s *shard) findRecord(p *partition, tag uint32, b kv.Bucket, key []byte) (ref recordRef, status lookupStatus) {
	t := p.tableFor(tag)
	if t == nil {
		return recordRef{}, keyAbsent
	}
	if t.corrupt {
		status = keyUnknown // unless the key is found below
	}
	es := s.tableEntries(t)
	for i, n := t.homeIndex(tag), 0; n < len(es); n++ {
		e := es[i]
		if e == 0 {
			break
		}
		if !e.isIntact() {
			t.corrupt = true
			status = keyUnknown
		} else if e.tag() == tag {
			if h := &ref.header; !h.parseFrom(s.memoryAt(e.loc())) || !h.isIntact(b) {
				status = keyUnknown
			} else if string(h.key()) == string(key) {
				ref.t = t
				ref.index = i
				ref.loc = e.loc()
				return ref, keyPresent
			}
		}
		i++
		if i == len(es) {
			i = 0
		}
	}
	if status == keyUnknown {
		s.corruptions++
	}
	return recordRef{t: t}, status
}

// insertEntry adds an entry and grows the table as needed. It returns false if there is no space.
// prio determines how much of the memory limit an allocation may use; see allocSlot.
func (s *shard) insertEntry(p *partition, tag, loc uint32, prio allocPriority) bool {
	if p.dir == nil {
		l, ok := s.allocSlot(minTable*8, prio, true /* allowLarger */)
		if !ok {
			return false
		}
		p.first[0] = table{loc: l, size: minTable}
		p.dir = p.first[:]
		clear(s.tableEntries(&p.dir[0]))
	}
	for {
		t := p.tableFor(tag)
		if int(t.used+1)*16 <= int(t.size)*13 { // the maximum load factor is 13/16
			break
		}
		if !s.growTable(p, t, tag, prio) {
			if t.used+1 >= t.size { // one entry must stay empty to end probes
				return false
			}
			break
		}
	}
	t := p.tableFor(tag)
	if !s.unshareTable(p, t, prio) {
		return false
	}
	putEntry(s.tableEntries(t), t, makeEntry(tag, loc))
	return true
}

// putEntry adds an entry to a table that has a free position.
func putEntry(es []entry, t *table, e entry) {
	i := t.homeIndex(e.tag())
	for es[i] != 0 {
		i++
		if i == len(es) {
			i = 0
		}
	}
	es[i] = e
	t.used++
}

// replaceEntry points a record's entry to a new slot. It returns false if there is no memory.
func (s *shard) replaceEntry(p *partition, ref recordRef, tag, loc uint32, prio allocPriority) bool {
	if !s.unshareTable(p, ref.t, prio) {
		return false
	}
	s.tableEntries(ref.t)[ref.index] = makeEntry(tag, loc)
	return true
}

// unshareTable copies a table if a snapshot shares it. It returns false if there is no memory.
func (s *shard) unshareTable(p *partition, t *table, prio allocPriority) bool {
	if !t.shared {
		return true
	}
	loc, ok := s.allocSlot(int(t.size)*8, prio, true /* allowLarger */)
	if !ok {
		return false
	}
	old := *t
	t.loc, t.shared = loc, false
	copy(s.tableEntries(t), s.tableEntries(&old))
	s.releaseSlot(p, old.loc)
	return true
}

// removeEntry removes an entry from an unshared table, using backward-shift deletion.
func (s *shard) removeEntry(p *partition, ref recordRef) {
	t := ref.t
	es := s.tableEntries(t)
	n := len(es)
	hole := ref.index
	for i := hole; ; {
		i++
		if i == n {
			i = 0
		}
		e := es[i]
		if e == 0 {
			break
		}
		if !e.isIntact() {
			t.corrupt = true
		}
		// The entry can move into the hole if its probe sequence passes through it.
		if (i-t.homeIndex(e.tag())+n)%n >= (i-hole+n)%n {
			es[hole] = e
			hole = i
		}
	}
	es[hole] = 0
	t.used--
	if t.size > minTable && int(t.used)*4 < int(t.size) {
		s.resizeTable(p, t, int(t.used)*3/2, priorityDelete)
	}
}

// growTable enlarges the table of a tag, or splits it if it has the maximum size.
func (s *shard) growTable(p *partition, t *table, tag uint32, prio allocPriority) bool {
	if int(t.size) < maxTable {
		return s.resizeTable(p, t, int(t.size)*8/7, prio)
	}
	return s.splitTable(p, t, tag, prio)
}

// tableSize rounds a capacity of n entries up to a size class, within the table size limits.
func tableSize(n int) int {
	return int(classSizes[classOf(min(max(n, minTable), maxTable)*8)]) / 8
}

// resizeTable rehashes a table into one with a capacity of tableSize(n).
func (s *shard) resizeTable(p *partition, t *table, n int, prio allocPriority) bool {
	size := tableSize(n)
	loc, ok := s.allocSlot(size*8, prio, false /* allowLarger */)
	if !ok {
		return false
	}
	old := *t
	*t = table{loc: loc, size: uint16(size), depth: old.depth, corrupt: old.corrupt}
	es := s.tableEntries(t)
	clear(es)
	for _, e := range s.tableEntries(&old) {
		if e == 0 {
			continue
		}
		if !e.isIntact() {
			t.corrupt = true
			continue
		}
		putEntry(es, t, e)
	}
	s.releaseSlot(p, old.loc)
	return true
}

// splitTable splits a table in two by the next bit of the tag. It returns false and changes nothing
// if the table is at maxDepth or memory is full.
func (s *shard) splitTable(p *partition, t *table, tag uint32, prio allocPriority) bool {
	old := *t
	if old.depth == maxDepth {
		return false
	}
	depth := old.depth + 1
	bit := uint32(1) << (tagBits - depth)
	var n [2]int
	oldEntries := s.tableEntries(&old)
	for _, e := range oldEntries {
		if e != 0 && e.tag()&bit != 0 {
			n[1]++
		} else if e != 0 {
			n[0]++
		}
	}
	var half [2]table
	for i := range half {
		size := tableSize(n[i]*4/3 + 1)
		loc, ok := s.allocSlot(size*8, prio, false /* allowLarger */)
		if !ok {
			if i == 1 {
				s.freeSlot(half[0].loc)
			}
			return false
		}
		half[i] = table{loc: loc, size: uint16(size), depth: depth, corrupt: old.corrupt}
		clear(s.tableEntries(&half[i]))
	}
	for _, e := range oldEntries {
		if e == 0 {
			continue
		}
		if !e.isIntact() {
			half[0].corrupt, half[1].corrupt = true, true
			continue
		}
		h := &half[e.tag()&bit>>(tagBits-depth)]
		putEntry(s.tableEntries(h), h, e)
	}
	if depth > p.depth {
		doubled := make([]table, 2*len(p.dir))
		for i, t := range p.dir {
			doubled[2*i], doubled[2*i+1] = t, t
		}
		p.dir = doubled
		p.depth++
	}
	// Divide the old table's directory elements between the two new tables.
	span := 1 << (p.depth - old.depth)
	first := int(tag>>(tagBits-p.depth)) &^ (span - 1)
	for i := range span {
		p.dir[first+i] = half[i/(span/2)]
	}
	s.releaseSlot(p, old.loc)
	return true
}

// forEachTable calls f once for each table of a directory, with the table's first tag.
func forEachTable(dir []table, depth uint8, f func(t *table, first uint32)) {
	for i := 0; i < len(dir); {
		t := &dir[i]
		f(t, uint32(i)<<(tagBits-depth))
		i += 1 << (depth - t.depth)
	}
}

// clearTables releases the tables of a partition that has no records.
func (s *shard) clearTables(p *partition) {
	forEachTable(p.dir, p.depth, func(t *table, _ uint32) { s.releaseSlot(p, t.loc) })
	p.detachTables()
}

// detachTables makes the partition empty. The caller must release the tables.
func (p *partition) detachTables() {
	p.dir = nil
	p.depth = 0
	p.due = nil
}
