package memory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"
	"sync"
	"unsafe"

	"unkai"
	"unkai/internal/store"
)

// Each shard keeps the terms of its own records, so that both change under one lock: cut into leaves,
// of which the shard knows where they begin. In a leaf the latest entries are as they came, until somebody
// looks for one there, or it is full: so a write touches one line of it, and none of those that a search does.

const (
	leafSlot    = 8 << 10
	leafEntries = leafSlot / int(unsafe.Sizeof(kept{}))
)

// kept is an entry with its version: how many the shard had written then.
type kept struct {
	store.TermEntry
	version uint32
}

// sum tells an entry from any that differs in one word, and from nearly all others: each word is multiplied by
// an odd number.
func (x *kept) sum() uint64 {
	le, b := binary.LittleEndian, x.TermEntry[:]
	return le.Uint64(b)*0x9e3779b97f4a7c15 + le.Uint64(b[8:])*0xbf58476d1ce4e5b9 + le.Uint64(b[16:])*0x94d049bb133111eb +
		le.Uint64(b[24:])*0xd6e8feb86659fd93 + (uint64(le.Uint32(b[32:]))<<32|uint64(x.version))*0xff51afd7ed558ccd
}

type leaf struct {
	first   store.TermEntry // no entry is less
	used    uint16
	ordered uint16 // so many are in order, each once
	loc     uint32
	sum     uint64 // of all entries
}

// sumOf is the sum of some entries, whatever their order.
func sumOf(all []kept) (sum uint64) {
	for i := range all {
		sum += all[i].sum()
	}
	return sum
}

// check looks whether a leaf is as it was written. Else the terms of the shard are spoilt, until they
// are dropped.
func (s *shard) check(l *leaf) {
	if !s.spoilt && sumOf(s.entriesOf(l)) != l.sum {
		s.spoilt = true
		s.damaged++
	}
}

// found is a record's terms, and what they are by.
type found struct {
	by   *store.Indexer
	list []store.Term
	was  []store.Term // of the record that is replaced
}

// termsOf gives the terms of a record, for as long as f is used.
func (e *Engine) termsOf(f *found, hash uint64, key []byte, r *store.Record, isNew bool) {
	f.list = f.list[:0]
	if f.by = e.terms.Load(); f.by != nil {
		f.list = f.by.AppendTerms(f.list, store.Entry{Hash: hash, Key: key, Record: *r}, isNew)
	}
}

// without leaves out what the record that is replaced is found by, too, if its head is known. The lock of its
// shard is held.
func (f *found) without(w *store.Write, old *head) {
	switch {
	case f.by == nil || old.slot != nil && old.kind() != store.KindItem && old.tailLen() == 0:
		return
	case old.slot == nil || len(f.list) == 0 || old.inPieces() || old.length > store.MaxTermDiffLen:
		f.by.OnOutdated(w.Hash, w.Key)
		return
	}
	var r store.Record
	old.decode(&r)
	separate(&r, old.contents(), old.tailLen())
	f.was = f.by.Extract(f.was[:0], store.Entry{Hash: w.Hash, Key: w.Key, Record: r})
	outdated := false
	if f.list, outdated = store.DiffTerms(f.list, f.was, f.by.IsIndexed(&r)); outdated {
		f.by.OnOutdated(w.Hash, w.Key)
	}
}

// outdated tells of a key whose record is about to go. The lock of its shard is held.
func (e *Engine) outdated(hash uint64, key []byte) {
	if by := e.terms.Load(); by != nil {
		by.OnOutdated(hash, key)
	}
}

// noTerms are those of records where nobody has set any.
var noTerms found

// founds are for those who write records that have terms.
var founds = sync.Pool{New: func() any { return new(found) }}

// SetIndexer implements store.Engine.
func (e *Engine) SetIndexer(f *store.Indexer) {
	e.terms.Store(f)
	for i := range e.shards { // who has the lock may be writing by what was
		e.shards[i].mu.Lock()
		e.shards[i].mu.Unlock() //nolint:staticcheck // to have had it is the point
	}
}

// slots is the memory of a leaf.
func (s *shard) slots(l *leaf) *[leafEntries]kept {
	return (*[leafEntries]kept)(unsafe.Pointer(&s.at(l.loc)[0]))
}

func (s *shard) entriesOf(l *leaf) []kept { return s.slots(l)[:l.used] }

// before reports whether a is the lesser entry. Most differ in the second word.
func before(a, b *store.TermEntry) bool {
	be := binary.BigEndian
	for i := 0; i < len(a)-4; i += 8 {
		if x, y := be.Uint64(a[i:]), be.Uint64(b[i:]); x != y {
			return x < y
		}
	}
	return be.Uint32(a[len(a)-4:]) < be.Uint32(b[len(b)-4:])
}

// leafOf is the leaf in which an entry is, or belongs. There is one.
func (s *shard) leafOf(x *store.TermEntry) (at int) {
	for behind := len(s.leaves); at+1 < behind; {
		if m := (at + behind) / 2; before(x, &s.leaves[m].first) {
			behind = m
		} else {
			at = m
		}
	}
	return at
}

// find is the place of an entry among some that are in order.
func find(es []kept, x *store.TermEntry) (i int, there bool) {
	for end := len(es); i < end; {
		if m := (i + end) / 2; before(&es[m].TermEntry, x) {
			i = m + 1
		} else {
			end = m
		}
	}
	return i, i < len(es) && es[i].TermEntry == *x
}

// order puts the latest entries of a leaf in their places. Of two that are the same the later one stays.
func (s *shard) order(l *leaf) []kept {
	es := s.slots(l)
	for l.ordered < l.used {
		x := es[l.ordered]
		i, there := find(es[:l.ordered], &x.TermEntry)
		if there {
			l.sum -= es[i].sum()
			l.used--
			copy(es[l.ordered:l.used], es[l.ordered+1:])
		} else {
			copy(es[i+1:l.ordered+1], es[i:])
			l.ordered++
		}
		es[i] = x
	}
	return es[:l.used]
}

// errTerms: other terms were set while those of a record were asked for.
var errTerms = errors.New("memory: the indexes changed during the operation")

// enter has a hash be found by terms. The lock of its shard is held until there is the record, too.
// What was entered stays when there is no more room.
func (e *Engine) enter(s *shard, f *found, hash uint64, r right) error {
	if f.by != e.terms.Load() {
		return errTerms
	}
	for i := range f.list {
		if !s.insertTerm(f.list[i].Entry(hash), r) {
			return errFull
		}
	}
	return nil
}

func (s *shard) insertTerm(x store.TermEntry, r right) bool {
	if len(s.leaves) == 0 {
		loc, ok := s.alloc(leafSlot, r, false)
		if !ok {
			return false
		}
		s.leaves = append(s.leaves, leaf{first: x, loc: loc})
	}
	at := s.leafOf(&x)
	if l := &s.leaves[at]; int(l.used) == leafEntries && len(s.order(l)) == leafEntries {
		es := s.entriesOf(l)
		if i, there := find(es, &x); there { // a full store takes what does not grow
			s.entered++
			l.sum -= es[i].sum()
			es[i].version = s.entered
			l.sum += es[i].sum()
			return true
		}
		if !s.splitLeaf(at, &x, r) {
			return false
		}
		at = s.leafOf(&x)
	}
	l := &s.leaves[at]
	if before(&x, &l.first) {
		l.first = x
	}
	s.entered++
	latest := &s.slots(l)[l.used]
	*latest = kept{x, s.entered}
	l.used++
	l.sum += latest.sum()
	return true
}

// splitLeaf cuts a full leaf in two, for one more entry. Where entries come in order the first stays full.
func (s *shard) splitLeaf(at int, x *store.TermEntry, r right) bool {
	loc, ok := s.alloc(leafSlot, r, false)
	if !ok {
		return false
	}
	l := &s.leaves[at]
	s.check(l)
	es := s.slots(l)
	cut := leafEntries / 2
	if before(&es[leafEntries-1].TermEntry, x) {
		cut = leafEntries - 1
	}
	next := leaf{first: es[cut].TermEntry, loc: loc, used: uint16(leafEntries - cut), sum: sumOf(es[cut:])}
	next.ordered = next.used
	copy(s.slots(&next)[:], es[cut:])
	l.used, l.ordered, l.sum = uint16(cut), uint16(cut), l.sum-next.sum
	s.leaves = slices.Insert(s.leaves, at+1, next)
	return true
}

// removeTerm reports whether an entry is no longer there; it stays if it was written again.
func (s *shard) removeTerm(x *store.TermEntry, version uint32) bool {
	if len(s.leaves) == 0 {
		return true
	}
	at := s.leafOf(x)
	l := &s.leaves[at]
	es := s.order(l)
	i, there := find(es, x)
	switch {
	case !there:
		return true
	case es[i].version != version:
		return false
	}
	l.sum -= es[i].sum()
	copy(es[i:], es[i+1:])
	l.used--
	l.ordered--
	switch {
	case l.used == 0:
		s.check(l)
		s.dropLeaf(at)
	case at > 0 && int(s.leaves[at-1].used+l.used) <= leafEntries/2:
		before := &s.leaves[at-1]
		s.order(before)
		copy(s.slots(before)[before.used:], es[:l.used])
		before.used, before.sum = before.used+l.used, before.sum+l.sum
		before.ordered = before.used
		s.dropLeaf(at)
	}
	return true
}

func (s *shard) dropLeaf(at int) {
	s.free(s.leaves[at].loc)
	s.leaves = slices.Delete(s.leaves, at, at+1)
}

// BackfillTerms implements store.Engine.
func (e *Engine) BackfillTerms(b unkai.Bucket, r store.HashRange) error {
	f := founds.Get().(*found)
	defer founds.Put(f)
	var damaged error
	for t, err := range e.ScanRanges(b, []store.HashRange{r}) {
		if err != nil {
			damaged = err
			continue
		}
		_, s, _ := e.locate(b, t.Hash)
		for err = errTerms; err == errTerms; { //nolint:errorlint // it is ours
			e.termsOf(f, t.Hash, t.Key, &t.Record, true)
			s.mu.Lock()
			err = e.enter(s, f, t.Hash, toGrow)
			s.mu.Unlock()
		}
		if err != nil {
			return fmt.Errorf("memory: indexing a bucket: %w", err)
		}
	}
	if damaged != nil {
		return fmt.Errorf("memory: indexing a bucket: %w", damaged)
	}
	return nil
}

const (
	// Candidates come from all shards at once: of each a few at first, and more where many follow.
	leastCandidates = 8
	mostCandidates  = 512
)

// ScanCandidates implements store.Engine.
func (e *Engine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		next, end := from.Term.Entry(from.Hash), last.Entry(math.MaxUint64)
		var all []kept
		for n := leastCandidates; ; n = min(2*n, mostCandidates) {
			all = all[:0]
			whole := end // up to where nothing is missing
			for i := range e.shards {
				s := &e.shards[i]
				s.mu.Lock()
				before := len(all)
				all = s.entriesFrom(all, &next, &end, n)
				spoilt := s.spoilt
				s.mu.Unlock()
				if spoilt {
					yield(store.Candidate{}, fmt.Errorf("memory: reading an index: %w", store.ErrCorrupt))
					return
				}
				if len(all)-before == n && bytes.Compare(all[len(all)-1].TermEntry[:], whole[:]) < 0 {
					whole = all[len(all)-1].TermEntry
				}
			}
			slices.SortFunc(all, func(a, b kept) int { return bytes.Compare(a.TermEntry[:], b.TermEntry[:]) })
			for i := range all {
				x := &all[i]
				if bytes.Compare(x.TermEntry[:], whole[:]) > 0 {
					break
				}
				c := x.Candidate()
				c.Version = x.version
				if !yield(c, nil) {
					return
				}
			}
			if whole == end {
				return
			}
			c := whole.Candidate().Next()
			next = c.Term.Entry(c.Hash)
		}
	}
}

// entriesFrom appends up to n entries from one to another, both included. They count unless the shard is
// spoilt afterwards.
func (s *shard) entriesFrom(dst []kept, from, to *store.TermEntry, n int) []kept {
	if len(s.leaves) == 0 {
		return dst
	}
	for at := s.leafOf(from); at < len(s.leaves); at++ {
		l := &s.leaves[at]
		s.check(l)
		es := s.order(l)
		i, _ := find(es, from)
		for _, x := range es[i:] {
			if n == 0 || bytes.Compare(x.TermEntry[:], to[:]) > 0 {
				return dst
			}
			dst = append(dst, x)
			n--
		}
	}
	return dst
}

// RemoveTerms implements store.Engine.
func (e *Engine) RemoveTerms(gone []store.Candidate) (left []store.Candidate, err error) {
	for i := range gone {
		x := gone[i].Term.Entry(gone[i].Hash)
		b := gone[i].Hash >> (64 - bits.TrailingZeros(uint(len(e.floors))))
		_, s, _ := e.locate(unkai.Bucket(b), gone[i].Hash)
		s.mu.Lock()
		if !s.removeTerm(&x, gone[i].Version) {
			left = append(left, gone[i])
		}
		s.mu.Unlock()
	}
	return left, nil
}

// DropIndex implements store.Engine.
func (e *Engine) DropIndex(index uint32) error {
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		s.dropTerms(index)
		if s.spoilt && e.terms.Load() == nil { // nobody counts on the others
			for j := range s.leaves {
				s.free(s.leaves[j].loc)
			}
			s.leaves, s.spoilt = nil, false
		}
		s.mu.Unlock()
	}
	return nil
}

func (s *shard) dropTerms(index uint32) {
	if len(s.leaves) == 0 {
		return
	}
	first, last := store.TermBounds(index)
	from, to := first.Entry(0), last.Entry(math.MaxUint64)
	begin := s.leafOf(&from)
	end := begin
	leaves := s.leaves[:begin]
	for ; end < len(s.leaves) && !before(&to, &s.leaves[end].first); end++ {
		l := s.leaves[end]
		s.check(&l)
		left := slices.DeleteFunc(s.order(&l), func(x kept) bool { return binary.BigEndian.Uint32(x.TermEntry[:]) == index })
		if len(left) == 0 {
			s.free(l.loc)
			continue
		}
		l.used, l.ordered, l.sum = uint16(len(left)), uint16(len(left)), sumOf(left)
		leaves = append(leaves, l)
	}
	s.leaves = append(leaves, s.leaves[end:]...)
}
