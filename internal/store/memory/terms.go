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
	"sort"
	"sync"
	"unsafe"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Each shard stores the secondary index entries of its own records, so that one lock covers both.
// The entries form a sorted list of leaves. A write appends to a leaf, and the leaf is sorted only
// when it is searched or full. A write thus touches one cache line of the leaf and does no search
// in it.

const (
	// leafSlot is the size of a leaf in bytes. A full leaf splits.
	leafSlot    = 8 << 10
	leafEntries = leafSlot / int(unsafe.Sizeof(versionedTerm{}))
)

// versionedTerm is an index entry and the shard's termVersion when the entry was written.
// The version lets RemoveTerms keep an entry that was written again after ScanCandidates returned it.
type versionedTerm struct {
	store.TermEntry
	version uint32
}

// checksum multiplies each word by an odd constant. It detects every change to a single word, and
// nearly all other changes.
func (x *versionedTerm) checksum() uint64 {
	le, b := binary.LittleEndian, x.TermEntry[:]
	return le.Uint64(b)*0x9e3779b97f4a7c15 + le.Uint64(b[8:])*0xbf58476d1ce4e5b9 + le.Uint64(b[16:])*0x94d049bb133111eb +
		le.Uint64(b[24:])*0xd6e8feb86659fd93 + (uint64(le.Uint32(b[32:]))<<32|uint64(x.version))*0xff51afd7ed558ccd
}

// termLeaf describes a slot that holds up to leafEntries index entries.
type termLeaf struct {
	first    store.TermEntry // lower bound of the entries
	used     uint16
	sorted   uint16 // length of the sorted, duplicate-free prefix
	loc      uint32
	checksum uint64 // of all entries
}

// checksumOf returns an order-independent checksum of entries.
func checksumOf(entries []versionedTerm) (total uint64) {
	for i := range entries {
		total += entries[i].checksum()
	}
	return total
}

// verifyLeaf checks a leaf's checksum. A mismatch marks the shard's terms as corrupt until they are
// dropped.
func (s *shard) verifyLeaf(l *termLeaf) {
	if !s.termsCorrupt && checksumOf(s.entriesOf(l)) != l.checksum {
		s.termsCorrupt = true
		s.corruptions++
	}
}

// termUpdate holds the terms of a record being written, and the indexer that extracted them.
type termUpdate struct {
	indexer  *store.Indexer
	terms    []store.Term
	oldTerms []store.Term // terms of the replaced record
}

// extractTerms fills update with a record's terms, reusing its buffers. isNew means that the value is stored or indexed
// for the first time, so that the indexer may count it.
func (e *Engine) extractTerms(update *termUpdate, hash uint64, key []byte, r *store.Record, isNew bool) {
	update.terms = update.terms[:0]
	update.indexer = e.indexer.Load()
	if update.indexer != nil {
		update.terms = update.indexer.AppendTerms(update.terms, store.Entry{Hash: hash, Key: key, Record: *r}, isNew)
	}
}

// diffAgainst omits the terms that are already indexed for the replaced record, and notifies the
// indexer if old entries may be outdated. old is zero if that record is corrupt. The shard's lock
// must be held.
func (update *termUpdate) diffAgainst(w *store.Write, old *header) {
	if update.indexer == nil {
		return
	}
	isCorrupt := old.slot == nil
	mayHaveTerms := isCorrupt || old.kind() == store.KindItem || old.causalMetaLen() != 0
	if !mayHaveTerms {
		return
	}
	// Comparing the terms is impossible for a corrupt record, too slow under the lock for a long one, and pointless if
	// the new record has none. All new terms are then inserted, and the old ones count as outdated.
	isLong := old.isFragmented() || old.payloadLen > store.MaxTermDiffLen
	if isCorrupt || isLong || len(update.terms) == 0 {
		update.indexer.OnOutdated(w.Hash, w.Key)
		return
	}
	var r store.Record
	old.decodeRecord(&r)
	setPayload(&r, old.inlinePayload(), old.causalMetaLen())
	update.oldTerms = update.indexer.Extract(update.oldTerms[:0], store.Entry{Hash: w.Hash, Key: w.Key, Record: r})
	added, outdated := store.DiffTerms(update.terms, update.oldTerms)
	update.terms = added
	if outdated {
		update.indexer.OnOutdated(w.Hash, w.Key)
	}
}

// notifyOutdated notifies the indexer that a key's record is about to be removed. The shard's lock
// must be held.
func (e *Engine) notifyOutdated(hash uint64, key []byte) {
	if indexer := e.indexer.Load(); indexer != nil {
		indexer.OnOutdated(hash, key)
	}
}

// noTerms is the update that writes use when there is no indexer.
var noTerms termUpdate

var termUpdatePool = sync.Pool{New: func() any { return new(termUpdate) }}

// SetIndexer implements store.Engine.
func (e *Engine) SetIndexer(indexer *store.Indexer) {
	e.indexer.Store(indexer)
	for i := range e.shards { // wait for writes that use the previous indexer
		e.shards[i].mu.Lock()
		e.shards[i].mu.Unlock() //nolint:staticcheck // the empty critical section is a barrier
	}
}

// leafArray returns a leaf's memory as an array.
func (s *shard) leafArray(l *termLeaf) *[leafEntries]versionedTerm {
	return (*[leafEntries]versionedTerm)(unsafe.Pointer(&s.memoryAt(l.loc)[0]))
}

func (s *shard) entriesOf(l *termLeaf) []versionedTerm { return s.leafArray(l)[:l.used] }

func termLess(a, b *store.TermEntry) bool { return bytes.Compare(a[:], b[:]) < 0 }

// leafOf returns the index of the leaf that covers x. The shard must have a leaf.
func (s *shard) leafOf(x *store.TermEntry) int {
	after := sort.Search(len(s.leaves), func(i int) bool { return termLess(x, &s.leaves[i].first) })
	return max(after-1, 0)
}

// searchTerm binary-searches sorted entries for x.
func searchTerm(es []versionedTerm, x *store.TermEntry) (i int, exists bool) {
	return sort.Find(len(es), func(i int) int { return bytes.Compare(x[:], es[i].TermEntry[:]) })
}

// sortLeaf sorts a leaf's appended entries into place. Of two equal entries it keeps the later one.
func (s *shard) sortLeaf(l *termLeaf) []versionedTerm {
	es := s.leafArray(l)
	for l.sorted < l.used {
		x := es[l.sorted]
		i, exists := searchTerm(es[:l.sorted], &x.TermEntry)
		if exists {
			l.checksum -= es[i].checksum()
			l.used--
			copy(es[l.sorted:l.used], es[l.sorted+1:])
		} else {
			copy(es[i+1:l.sorted+1], es[i:])
			l.sorted++
		}
		es[i] = x
	}
	return es[:l.used]
}

// errIndexerChanged means that SetIndexer ran after a record's terms were extracted.
var errIndexerChanged = errors.New("memory: the indexes changed during the operation")

// insertTerms adds the index entries for a hash. The caller holds the shard's lock until the record
// is written too. If memory runs out, the entries added so far remain.
func (e *Engine) insertTerms(s *shard, update *termUpdate, hash uint64, prio allocPriority) error {
	if update.indexer != e.indexer.Load() {
		return errIndexerChanged
	}
	for i := range update.terms {
		if !s.insertTerm(update.terms[i].Entry(hash), prio) {
			return errFull
		}
	}
	return nil
}

func (s *shard) insertTerm(x store.TermEntry, prio allocPriority) bool {
	if len(s.leaves) == 0 {
		loc, ok := s.allocSlot(leafSlot, prio, false /* allowLarger */)
		if !ok {
			return false
		}
		s.leaves = append(s.leaves, termLeaf{first: x, loc: loc})
	}
	leafIndex := s.leafOf(&x)
	if l := &s.leaves[leafIndex]; int(l.used) == leafEntries && len(s.sortLeaf(l)) == leafEntries {
		es := s.entriesOf(l)
		if i, exists := searchTerm(es, &x); exists { // update in place, which works in a full store
			s.termVersion++
			l.checksum -= es[i].checksum()
			es[i].version = s.termVersion
			l.checksum += es[i].checksum()
			return true
		}
		if !s.splitLeaf(leafIndex, &x, prio) {
			return false
		}
		leafIndex = s.leafOf(&x)
	}
	l := &s.leaves[leafIndex]
	if termLess(&x, &l.first) {
		l.first = x
	}
	s.termVersion++
	latest := &s.leafArray(l)[l.used]
	*latest = versionedTerm{x, s.termVersion}
	l.used++
	l.checksum += latest.checksum()
	return true
}

// splitLeaf splits a full leaf to make space for x. If x sorts last, only the last entry moves to the new leaf, so that
// ascending terms do not leave a series of half-empty leaves.
func (s *shard) splitLeaf(leafIndex int, x *store.TermEntry, prio allocPriority) bool {
	loc, ok := s.allocSlot(leafSlot, prio, false /* allowLarger */)
	if !ok {
		return false
	}
	l := &s.leaves[leafIndex]
	s.verifyLeaf(l)
	es := s.leafArray(l)
	cut := leafEntries / 2
	if termLess(&es[leafEntries-1].TermEntry, x) {
		cut = leafEntries - 1
	}
	next := termLeaf{
		first: es[cut].TermEntry, loc: loc, used: uint16(leafEntries - cut), checksum: checksumOf(es[cut:]),
	}
	next.sorted = next.used
	copy(s.leafArray(&next)[:], es[cut:])
	l.used = uint16(cut)
	l.sorted = l.used
	l.checksum -= next.checksum
	s.leaves = slices.Insert(s.leaves, leafIndex+1, next)
	return true
}

// removeTerm removes an entry unless it was rewritten after version. It reports whether the entry
// is now absent.
func (s *shard) removeTerm(x *store.TermEntry, version uint32) bool {
	if len(s.leaves) == 0 {
		return true
	}
	leafIndex := s.leafOf(x)
	l := &s.leaves[leafIndex]
	es := s.sortLeaf(l)
	i, exists := searchTerm(es, x)
	switch {
	case !exists:
		return true
	case es[i].version != version:
		return false
	}
	l.checksum -= es[i].checksum()
	copy(es[i:], es[i+1:])
	l.used--
	l.sorted--
	switch {
	case l.used == 0:
		s.verifyLeaf(l)
		s.dropLeaf(leafIndex)
	case leafIndex > 0 && int(s.leaves[leafIndex-1].used+l.used) <= leafEntries/2:
		prev := &s.leaves[leafIndex-1]
		s.sortLeaf(prev)
		copy(s.leafArray(prev)[prev.used:], es[:l.used])
		prev.used += l.used
		prev.checksum += l.checksum
		prev.sorted = prev.used
		s.dropLeaf(leafIndex)
	}
	return true
}

func (s *shard) dropLeaf(leafIndex int) {
	s.freeSlot(s.leaves[leafIndex].loc)
	s.leaves = slices.Delete(s.leaves, leafIndex, leafIndex+1)
}

// BackfillTerms implements store.Engine.
func (e *Engine) BackfillTerms(b kv.Bucket, r store.HashRange) error {
	update := termUpdatePool.Get().(*termUpdate)
	defer termUpdatePool.Put(update)
	var scanErr error
	for t, err := range e.ScanRanges(b, []store.HashRange{r}) {
		if err != nil {
			scanErr = err
			continue
		}
		_, s, _ := e.locateKey(b, t.Hash)
		for err = errIndexerChanged; err == errIndexerChanged; { //nolint:errorlint // an unwrapped sentinel
			e.extractTerms(update, t.Hash, t.Key, &t.Record, true /* isNew */)
			s.mu.Lock()
			err = e.insertTerms(s, update, t.Hash, priorityGrow)
			s.mu.Unlock()
		}
		if err != nil {
			return fmt.Errorf("memory: indexing a bucket: %w", err)
		}
	}
	if scanErr != nil {
		return fmt.Errorf("memory: indexing a bucket: %w", scanErr)
	}
	return nil
}

const (
	// ScanCandidates merges a chunk from every shard. The size of a chunk doubles each time. A short scan then
	// reads few entries, and a long one rarely locks the shards.
	minCandidateChunk = 8
	maxCandidateChunk = 512
)

// ScanCandidates implements store.Engine.
func (e *Engine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		next, end := from.Term.Entry(from.Hash), last.Entry(math.MaxUint64)
		var entries []versionedTerm
		for n := minCandidateChunk; ; n = min(2*n, maxCandidateChunk) {
			entries = entries[:0]
			completeUpTo := end // the merged chunks are complete up to this entry
			for i := range e.shards {
				s := &e.shards[i]
				s.mu.Lock()
				start := len(entries)
				entries = s.appendTermRange(entries, &next, &end, n)
				corrupt := s.termsCorrupt
				s.mu.Unlock()
				if corrupt {
					yield(store.Candidate{}, fmt.Errorf("memory: reading an index: %w", store.ErrCorrupt))
					return
				}
				if len(entries)-start == n && bytes.Compare(entries[len(entries)-1].TermEntry[:], completeUpTo[:]) < 0 {
					completeUpTo = entries[len(entries)-1].TermEntry
				}
			}
			slices.SortFunc(entries, func(a, b versionedTerm) int {
				return bytes.Compare(a.TermEntry[:], b.TermEntry[:])
			})
			for i := range entries {
				x := &entries[i]
				if bytes.Compare(x.TermEntry[:], completeUpTo[:]) > 0 {
					break
				}
				c := x.Candidate()
				c.Version = x.version
				if !yield(c, nil) {
					return
				}
			}
			if completeUpTo == end {
				return
			}
			c := completeUpTo.Candidate().Next()
			next = c.Term.Entry(c.Hash)
		}
	}
}

// appendTermRange appends up to n entries in an inclusive range. The caller must check termsCorrupt
// afterwards.
func (s *shard) appendTermRange(dst []versionedTerm, from, to *store.TermEntry, n int) []versionedTerm {
	if len(s.leaves) == 0 {
		return dst
	}
	for leafIndex := s.leafOf(from); leafIndex < len(s.leaves); leafIndex++ {
		l := &s.leaves[leafIndex]
		s.verifyLeaf(l)
		es := s.sortLeaf(l)
		i, _ := searchTerm(es, from)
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

// RemoveTerms implements store.Engine. The caller has checked after its scan that no record with the hash has the
// term. A write that has restored the term since then has given the entry a new version, so the entry stays.
func (e *Engine) RemoveTerms(stale []store.Candidate) (rewritten []store.Candidate, err error) {
	for i := range stale {
		x := stale[i].Term.Entry(stale[i].Hash)
		// The bucket is the top bits of the hash. minBallots has one element per bucket.
		b := stale[i].Hash >> (64 - bits.TrailingZeros(uint(len(e.minBallots))))
		_, s, _ := e.locateKey(kv.Bucket(b), stale[i].Hash)
		s.mu.Lock()
		if !s.removeTerm(&x, stale[i].Version) {
			rewritten = append(rewritten, stale[i])
		}
		s.mu.Unlock()
	}
	return rewritten, nil
}

// DropIndex implements store.Engine.
func (e *Engine) DropIndex(index uint32) error {
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		s.dropTerms(index)
		if s.termsCorrupt && e.indexer.Load() == nil { // no index is in use, so all leaves can be freed
			for j := range s.leaves {
				s.freeSlot(s.leaves[j].loc)
			}
			s.leaves, s.termsCorrupt = nil, false
		}
		s.mu.Unlock()
	}
	return nil
}

// dropTerms removes all entries of an index.
func (s *shard) dropTerms(index uint32) {
	if len(s.leaves) == 0 {
		return
	}
	first, last := store.TermBounds(index)
	from, to := first.Entry(0), last.Entry(math.MaxUint64)
	start := s.leafOf(&from)
	end := start
	leaves := s.leaves[:start]
	for ; end < len(s.leaves) && !termLess(&to, &s.leaves[end].first); end++ {
		l := s.leaves[end]
		s.verifyLeaf(&l)
		isOfIndex := func(x versionedTerm) bool { return binary.BigEndian.Uint32(x.TermEntry[:]) == index }
		remaining := slices.DeleteFunc(s.sortLeaf(&l), isOfIndex)
		if len(remaining) == 0 {
			s.freeSlot(l.loc)
			continue
		}
		l.used = uint16(len(remaining))
		l.sorted = l.used
		l.checksum = checksumOf(remaining)
		leaves = append(leaves, l)
	}
	s.leaves = append(leaves, s.leaves[end:]...)
}
