package memory

import (
	"bytes"
	"cmp"
	"iter"
	"math/bits"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file iterates over a bucket's records. A scan copies them in chunks, and may see concurrent writes. A
// snapshot shows one point in time, because writers copy a hash table before they change it. Both pin the
// partition, so that they can read its slots without the shard's lock (pins.go).

const (
	// scanEntries is roughly how many table entries a scan reads per lock acquisition.
	// Clients of the shard wait for that lock.
	scanEntries = 64
	// scanBytes is roughly how many bytes a scan copies before it yields them. It bounds the scan's buffer if
	// the values are large.
	scanBytes = 256 << 10
)

// scannedRecord is a record that was copied out of its slot, or the error for a corrupt one.
type scannedRecord struct {
	entry store.Entry
	err   error
}

// scanner copies records in chunks, so that no lock is held while the caller uses them.
type scanner struct {
	started bool    // an earlier chunk has reported the current table's corruption, if any
	entries []entry // hash table entries of the current chunk, in tag order
	records []scannedRecord
	buf     []byte // keys and payloads of records; if it grows, the earlier records keep the old array
}

// Scan implements store.Engine. It visits each partition in tag order. A key's tag never changes,
// even if its entry moves.
func (e *Engine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		flushChunk := func() bool { return sc.yieldChunk(yield) }
		e.scanPositions(&sc, b, position{}, position{e.partitionsPerBucket - 1, tagMask}, flushChunk)
	}
}

// position is a place in a bucket's hash order: a partition and a tag within it.
type position struct {
	part int
	tag  uint32
}

// scanPositions copies the records between two inclusive positions in chunks. It calls onChunk
// after each chunk, and stops if that returns false.
func (e *Engine) scanPositions(sc *scanner, b kv.Bucket, from, to position, onChunk func() bool) bool {
	parts, first := e.bucketPartitions(b)
	sc.started = false
	for i := from.part; i <= to.part; i++ {
		tag, last := uint64(0), uint64(tagMask)
		if i == from.part {
			tag = uint64(from.tag)
		}
		if i == to.part {
			last = uint64(to.tag)
		}
		for tag <= last {
			tag = sc.copyChunk(e.shardOf(first+i), &parts[i], b, tag, last)
			if !onChunk() {
				return false
			}
		}
	}
	return true
}

// ScanRanges implements store.Engine.
func (e *Engine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		for _, r := range ranges {
			var from, to position
			from.part, from.tag = e.splitHash(r.First)
			to.part, to.tag = e.splitHash(r.Last)
			// The high bits of a hash select its bucket. len(e.minBallots) is the bucket count.
			if skip := 64 - bits.TrailingZeros(uint(len(e.minBallots))); r.First>>skip != r.Last>>skip {
				// The range extends beyond one bucket.
				from, to = position{}, position{e.partitionsPerBucket - 1, tagMask}
			}
			ok := e.scanPositions(&sc, b, from, to, func() bool {
				sc.records = slices.DeleteFunc(sc.records, func(c scannedRecord) bool {
					return c.err == nil && (c.entry.Hash < r.First || c.entry.Hash > r.Last)
				})
				slices.SortFunc(sc.records, compareRecords)
				return sc.yieldChunk(yield)
			})
			if !ok {
				return
			}
		}
	}
}

// ScanHeads implements store.Engine.
func (e *Engine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// PeekHeads implements store.Engine. It equals ScanHeads, because this engine has no pending writes to wait for.
func (e *Engine) PeekHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// copyChunk copies the records with tags in [first, next), where next is at most last+1.
func (sc *scanner) copyChunk(s *shard, p *partition, b kv.Bucket, first, last uint64) (next uint64) {
	sc.records, sc.buf = sc.records[:0], sc.buf[:0]
	s.mu.Lock()
	t := p.tableFor(uint32(first))
	if t == nil {
		s.mu.Unlock()
		return tagMask + 1
	}
	// Report known table corruption at the start of the table or of the scan. Report new corruption
	// in the chunk that finds it.
	isTableStart := first&(1<<(tagBits-t.depth)-1) == 0
	reportCorruption := t.corrupt && (!sc.started || isTableStart)
	sc.started = true
	wasCorrupt := t.corrupt
	next = sc.collectEntries(s.tableEntries(t), t, first, last)
	foundCorruption := t.corrupt && !wasCorrupt
	if reportCorruption || foundCorruption {
		sc.records = append(sc.records, scannedRecord{err: corruptError(nil, "a hash table entry was corrupt")})
	}
	pin := p.addPin()
	v := s.memoryView
	s.mu.Unlock()
	corrupt := int64(0)
	for i, en := range sc.entries {
		// A chunk must not end between entries with the same tag.
		if len(sc.buf) > scanBytes && en.tag() != sc.entries[i-1].tag() {
			next = uint64(en.tag())
			break
		}
		sc.copyRecord(&v, b, en)
		if sc.records[len(sc.records)-1].err != nil {
			corrupt++
		}
	}
	s.mu.Lock()
	s.removePin(p, pin)
	s.corruptions += corrupt
	s.mu.Unlock()
	return next
}

// collectEntries collects and sorts a table's entries with tags in [first, next), where next is at
// most last+1.
//
// The table holds the tags that share their first t.depth bits: span tags, starting at base. Their home indexes, at
// which probing starts, rise in proportion to the tag. A range of tags therefore maps to a range of indexes.
func (sc *scanner) collectEntries(es []entry, t *table, first, last uint64) (next uint64) {
	sc.entries = sc.entries[:0]
	span := uint64(1) << (tagBits - t.depth)
	base := first &^ (span - 1)
	from := t.homeIndex(uint32(first))
	to := from + scanEntries
	next = base + span
	if to < len(es) {
		// Compute the first tag whose home index is at least to.
		scaled := (uint64(to)<<tagBits + uint64(t.size) - 1) / uint64(t.size)
		next = min(next, base+(scaled+1<<t.depth-1)>>t.depth)
	} else {
		to = len(es)
	}
	next = min(next, last+1)
	// Linear probing can place an entry beyond its home index, so continue to the first empty entry from index to on.
	for n := range len(es) {
		i := from + n
		if i >= len(es) {
			i -= len(es)
		}
		en := es[i]
		switch {
		case en == 0 && from+n >= to:
			slices.Sort(sc.entries)
			return next
		case en == 0:
		case !en.isIntact():
			t.corrupt = true
		case uint64(en.tag()) >= first && uint64(en.tag()) < next:
			sc.entries = append(sc.entries, en)
		}
	}
	slices.Sort(sc.entries)
	return next
}

// copyRecord appends an entry's record, or its corruption error, to the chunk.
func (sc *scanner) copyRecord(v *memoryView, b kv.Bucket, en entry) {
	var c scannedRecord
	h, ok := parseHeader(v.memoryAt(en.loc()))
	if !ok {
		c.err = corruptError(nil, "the record is unreadable")
		sc.records = append(sc.records, c)
		return
	}
	c.entry.Hash = h.hash()
	start := len(sc.buf)
	sc.buf = append(sc.buf, h.key()...)
	c.entry.Key = slices.Clip(sc.buf[start:])
	if h.isIntact(b) {
		c.err = sc.copyPayload(v, &h, &c.entry.Record)
	} else {
		c.err = corruptError(h.key(), "checksum mismatch in the record")
	}
	sc.records = append(sc.records, c)
}

// copyPayload appends a record's payload to the chunk, and decodes the record into r if it is intact.
func (sc *scanner) copyPayload(v *memoryView, h *header, r *store.Record) error {
	buf, ok := v.appendPayload(sc.buf, h)
	if !ok {
		return corruptError(h.key(), "checksum mismatch in the value")
	}
	h.decodeRecord(r)
	setPayload(r, slices.Clip(buf[len(sc.buf):]), h.causalMetaLen())
	sc.buf = buf
	return nil
}

// compareRecords orders records by hash and then by key.
func compareRecords(a, b scannedRecord) int {
	if c := cmp.Compare(a.entry.Hash, b.entry.Hash); c != 0 {
		return c
	}
	return bytes.Compare(a.entry.Key, b.entry.Key)
}

// yieldChunk yields the copied records. It returns false if yield does.
func (sc *scanner) yieldChunk(yield func(store.Entry, error) bool) bool {
	for i := range sc.records {
		if c := &sc.records[i]; !yield(c.entry, c.err) {
			return false
		}
	}
	return true
}

// partitionSnapshot is a point-in-time view of a partition. It is valid until releasePin.
type partitionSnapshot struct {
	shard *shard
	part  *partition
	pin   uint64
	view  memoryView
	dir   []table
	depth uint8
}

// snapshotPartition requires the shard's lock. It copies only the directory, and marks the tables
// as copy-on-write.
func (s *shard) snapshotPartition(p *partition) partitionSnapshot {
	ps := partitionSnapshot{shard: s, part: p, pin: p.addPin(), view: s.memoryView, depth: p.depth}
	for i := range p.dir {
		p.dir[i].shared = true
	}
	ps.dir = slices.Clone(p.dir)
	return ps
}

func (ps *partitionSnapshot) releasePin() {
	ps.shard.mu.Lock()
	ps.shard.removePin(ps.part, ps.pin)
	ps.shard.mu.Unlock()
}

// yieldRecords yields the snapshot's records. It returns false if yield does.
func (ps *partitionSnapshot) yieldRecords(b kv.Bucket, sc *scanner, yield func(store.Entry, error) bool) bool {
	ok := true
	forEachTable(ps.dir, ps.depth, func(t *table, _ uint32) {
		if !ok {
			return
		}
		if t.corrupt {
			ok = yield(store.Entry{}, corruptError(nil, "a hash table entry was corrupt"))
		}
		for _, en := range ps.view.tableEntries(t) {
			if !ok || en == 0 {
				continue
			}
			sc.records, sc.buf = sc.records[:0], sc.buf[:0]
			if en.isIntact() {
				sc.copyRecord(&ps.view, b, en)
			} else {
				sc.records = append(sc.records, scannedRecord{err: corruptError(nil, "a hash table entry is corrupt")})
			}
			if sc.records[0].err != nil {
				ps.shard.mu.Lock()
				ps.shard.corruptions++
				ps.shard.mu.Unlock()
			}
			ok = sc.yieldChunk(yield)
		}
	})
	return ok
}

type snapshot struct {
	bucket kv.Bucket
	parts  []partitionSnapshot
}

// Snapshot implements store.Engine.
func (e *Engine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	parts, first := e.bucketPartitions(b)
	sn := &snapshot{bucket: b}
	e.lockBucket(b)
	defer e.unlockBucket(b)
	for i := range parts {
		sn.parts = append(sn.parts, e.shardOf(first+i).snapshotPartition(&parts[i]))
	}
	return sn, nil
}

func (sn *snapshot) All() iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		for i := range sn.parts {
			if !sn.parts[i].yieldRecords(sn.bucket, &sc, yield) {
				return
			}
		}
	}
}

func (sn *snapshot) Close() error {
	for i := range sn.parts {
		sn.parts[i].releasePin()
	}
	sn.parts = nil
	return nil
}
