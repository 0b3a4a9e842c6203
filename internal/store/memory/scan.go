package memory

import (
	"bytes"
	"cmp"
	"iter"
	"math/bits"
	"slices"

	"unkai"
	"unkai/internal/store"
)

const (
	// A scan holds the lock for about this many entries of a table at a time,
	scanEntries = 64
	// and copies about this many bytes before it yields them.
	scanBytes = 256 << 10
)

// copied is a record that a scan has copied out.
type copied struct {
	entry         store.Entry
	key, contents [2]int // in the scan's buffer
	tail          int    // length of the tail
	err           error
}

// scanner keeps the buffers of a scan.
type scanner struct {
	within bool // the batch before has told of what the table lacks
	found  []entry
	copies []copied
	buf    []byte
}

// Scan implements store.Engine. It goes through the tags of each part in
// order: what a key's tag is never changes, wherever its entry moves.
func (e *Engine) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		e.scan(&sc, b, position{}, position{e.perBucket - 1, tagMask}, func() bool { return sc.yield(yield) })
	}
}

// position is where in a bucket a scan is.
type position struct {
	part int
	tag  uint32
}

// scan copies out the records from one position to another, both included, and has each batch
// of them yielded until that reports false.
func (e *Engine) scan(sc *scanner, b unkai.Bucket, from, to position, yield func() bool) bool {
	parts, first := e.bucketParts(b)
	sc.within = false
	for i := from.part; i <= to.part; i++ {
		tag, last := uint64(0), uint64(tagMask)
		if i == from.part {
			tag = uint64(from.tag)
		}
		if i == to.part {
			last = uint64(to.tag)
		}
		for tag <= last {
			tag = sc.batch(e.shardOf(first+i), &parts[i], b, tag, last)
			if !yield() {
				return false
			}
		}
	}
	return true
}

// ScanRanges implements store.Ranged.
func (e *Engine) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		for _, r := range ranges {
			var from, to position
			from.part, from.tag = e.place(r.First)
			to.part, to.tag = e.place(r.Last)
			if skip := 64 - bits.TrailingZeros(uint(len(e.floors))); r.First>>skip != r.Last>>skip {
				from, to = position{}, position{e.perBucket - 1, tagMask} // more than the bucket
			}
			ok := e.scan(&sc, b, from, to, func() bool {
				sc.copies = slices.DeleteFunc(sc.copies, func(c copied) bool {
					return c.err == nil && (c.entry.Hash < r.First || c.entry.Hash > r.Last)
				})
				slices.SortFunc(sc.copies, sc.compare)
				return sc.yield(yield)
			})
			if !ok {
				return
			}
		}
	}
}

// batch copies out the records with the tags from first to below the one it returns, and none
// behind last.
func (sc *scanner) batch(s *shard, p *part, b unkai.Bucket, first, last uint64) (next uint64) {
	sc.copies, sc.buf = sc.copies[:0], sc.buf[:0]
	s.mu.Lock()
	t := p.table(uint32(first))
	if t == nil {
		s.mu.Unlock()
		return tagMask + 1
	}
	// Damage of the index is told of where the table begins, or the scan, if it is known
	// by then; else where it is met.
	tell := t.damaged && (!sc.within || first&(1<<(tagBits-t.depth)-1) == 0)
	sc.within = true
	known := t.damaged
	next = sc.gather(s.entries(t), t, first, last)
	if tell || t.damaged && !known {
		sc.copies = append(sc.copies, copied{err: damaged(nil, "a hash table entry was corrupt")})
	}
	pin, v := p.pin(), s.view
	s.mu.Unlock()
	bad := int64(0)
	for i, en := range sc.found {
		// Entries with one tag must not be parted.
		if len(sc.buf) > scanBytes && en.tag() != sc.found[i-1].tag() {
			next = uint64(en.tag())
			break
		}
		sc.copy(&v, b, en)
		if sc.copies[len(sc.copies)-1].err != nil {
			bad++
		}
	}
	s.mu.Lock()
	s.unpin(p, pin)
	s.damaged += bad
	s.mu.Unlock()
	return next
}

// gather finds the entries of a table with the tags from first to below the
// one it returns, none behind last, and sorts them.
func (sc *scanner) gather(es []entry, t *table, first, last uint64) (next uint64) {
	sc.found = sc.found[:0]
	span := uint64(1) << (tagBits - t.depth)
	base := first &^ (span - 1)
	from := t.home(uint32(first))
	to := from + scanEntries
	next = base + span
	if to < len(es) {
		// The first tag whose home is at to or later.
		scaled := (uint64(to)<<tagBits + uint64(t.size) - 1) / uint64(t.size)
		next = min(next, base+(scaled+1<<t.depth-1)>>t.depth)
	} else {
		to = len(es)
	}
	next = min(next, last+1)
	for n := range len(es) {
		i := from + n
		if i >= len(es) {
			i -= len(es)
		}
		en := es[i]
		switch {
		case en == 0 && from+n >= to:
			slices.Sort(sc.found)
			return next
		case en == 0:
		case !en.intact():
			t.damaged = true
		case uint64(en.tag()) >= first && uint64(en.tag()) < next:
			sc.found = append(sc.found, en)
		}
	}
	slices.Sort(sc.found)
	return next
}

// copy copies out the record of an entry.
func (sc *scanner) copy(v *view, b unkai.Bucket, en entry) {
	var c copied
	h, ok := parse(v.at(en.loc()))
	if !ok {
		c.err = damaged(nil, "the record is unreadable")
		sc.copies = append(sc.copies, c)
		return
	}
	c.entry.Hash = h.hash()
	c.key[0] = len(sc.buf)
	sc.buf = append(sc.buf, h.key()...)
	c.key[1] = len(sc.buf)
	if !h.intact(b) {
		c.err = damaged(h.key(), "checksum mismatch in the record")
	} else {
		c.entry.Record = store.Record{}
		h.decode(&c.entry.Record)
		c.tail = h.tailLen()
		c.contents[0] = len(sc.buf)
		if sc.buf, ok = v.appendContents(sc.buf, &h); !ok {
			c.err = damaged(h.key(), "checksum mismatch in the value")
			c.entry.Record = store.Record{}
		}
		c.contents[1] = len(sc.buf)
	}
	sc.copies = append(sc.copies, c)
}

// compare is the order of hashes and keys.
func (sc *scanner) compare(a, b copied) int {
	if c := cmp.Compare(a.entry.Hash, b.entry.Hash); c != 0 {
		return c
	}
	return bytes.Compare(sc.buf[a.key[0]:a.key[1]], sc.buf[b.key[0]:b.key[1]])
}

// yield passes on what was copied.
func (sc *scanner) yield(yield func(store.Entry, error) bool) bool {
	for i := range sc.copies {
		c := &sc.copies[i]
		c.entry.Key = sc.buf[c.key[0]:c.key[1]:c.key[1]]
		if c.err == nil {
			separate(&c.entry.Record, sc.buf[c.contents[0]:c.contents[1]:c.contents[1]], c.tail)
		}
		if !yield(c.entry, c.err) {
			return false
		}
	}
	return true
}

// frozen is a part at one moment. What it refers to stays until thaw.
type frozen struct {
	shard *shard
	part  *part
	pin   uint64
	view  view
	dir   []table
	depth uint8
}

// freeze keeps the part as it is now, under the shard's lock. It copies the
// directory only: a table that changes later is copied then.
func (s *shard) freeze(p *part) frozen {
	f := frozen{shard: s, part: p, pin: p.pin(), view: s.view, depth: p.depth}
	for i := range p.dir {
		p.dir[i].shared = true
	}
	f.dir = slices.Clone(p.dir)
	return f
}

func (f *frozen) thaw() {
	f.shard.mu.Lock()
	f.shard.unpin(f.part, f.pin)
	f.shard.mu.Unlock()
}

// scan passes the records of the part as it was. It reports false when yield
// wanted no more.
func (f *frozen) scan(b unkai.Bucket, sc *scanner, yield func(store.Entry, error) bool) bool {
	ok := true
	each(f.dir, f.depth, func(t *table, _ uint32) {
		if !ok {
			return
		}
		if t.damaged {
			ok = yield(store.Entry{}, damaged(nil, "a hash table entry was corrupt"))
		}
		for _, en := range f.view.entries(t) {
			if !ok || en == 0 {
				continue
			}
			sc.copies, sc.buf = sc.copies[:0], sc.buf[:0]
			if en.intact() {
				sc.copy(&f.view, b, en)
			} else {
				sc.copies = append(sc.copies, copied{err: damaged(nil, "a hash table entry is corrupt")})
			}
			if sc.copies[0].err != nil {
				f.shard.mu.Lock()
				f.shard.damaged++
				f.shard.mu.Unlock()
			}
			ok = sc.yield(yield)
		}
	})
	return ok
}

// snapshot is a store.Snapshot: the parts of a bucket at one moment.
type snapshot struct {
	bucket unkai.Bucket
	parts  []frozen
}

// Snapshot implements store.Engine.
func (e *Engine) Snapshot(b unkai.Bucket) (store.Snapshot, error) {
	parts, first := e.bucketParts(b)
	sn := &snapshot{bucket: b}
	e.lock(b)
	defer e.unlock(b)
	for i := range parts {
		sn.parts = append(sn.parts, e.shardOf(first+i).freeze(&parts[i]))
	}
	return sn, nil
}

// All implements store.Snapshot.
func (sn *snapshot) All() iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var sc scanner
		for i := range sn.parts {
			if !sn.parts[i].scan(sn.bucket, &sc, yield) {
				return
			}
		}
	}
}

// Close implements store.Snapshot.
func (sn *snapshot) Close() error {
	for i := range sn.parts {
		sn.parts[i].thaw()
	}
	sn.parts = nil
	return nil
}
