package memory

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file writes one record, on condition that the stored record has the ballots that the caller expects. A write
// overwrites the record's slot if it can, and otherwise allocates a new one. The record's terms are inserted under
// the same lock.

// Write implements store.Engine. It runs the callback before it returns.
func (e *Engine) Write(w *store.Write) {
	w.Err = e.applyAndCount(w)
	w.Callback.WriteDone(w)
}

// applyAndCount is applyWrite, and counts the writes that it rejects for lack of memory.
func (e *Engine) applyAndCount(w *store.Write) error {
	err := e.applyWrite(w)
	if err == errFull { //nolint:errorlint // an unwrapped sentinel
		e.rejected.Add(1)
	}
	return err
}

// storedValuePool holds the buffers into which a write with KeepValue reads the stored value.
var storedValuePool = sync.Pool{New: func() any { return new([]byte) }}

// applyWrite extracts a record's index terms and writes both. It starts again if SetIndexer ran in
// between.
func (e *Engine) applyWrite(w *store.Write) error {
	if err := w.Validate(); err != nil {
		return fmt.Errorf("memory: write of %q: %w", w.Key, err)
	}
	if w.KeepValue {
		buf := storedValuePool.Get().(*[]byte)
		defer func() {
			w.Record.Item.Value = nil
			storedValuePool.Put(buf)
		}()
		var err error
		if *buf, err = store.LoadStoredValue(e, w, (*buf)[:0]); err != nil {
			return err
		}
		w.Record.Item.Value = *buf
	}
	if e.indexer.Load() == nil {
		if err := e.writeWithTerms(w, &noTerms); err != errIndexerChanged { //nolint:errorlint // an unwrapped sentinel
			return err
		}
	}
	update := termUpdatePool.Get().(*termUpdate)
	defer termUpdatePool.Put(update)
	for {
		// The last argument reports whether the value is new to the index. A write that keeps the ballot, such as a
		// promise, repeats the stored value.
		e.extractTerms(update, w.Hash, w.Key, &w.Record, w.Record.Ballot != w.ExpectedBallot && !w.KeepValue)
		err := e.writeWithTerms(w, update)
		if err == errFull && len(update.terms) > 0 { //nolint:errorlint // an unwrapped sentinel
			update.indexer.OnOutdated(w.Hash, w.Key) // some of the terms may have been inserted
		}
		if err != errIndexerChanged { //nolint:errorlint // an unwrapped sentinel
			return err
		}
	}
}

// writeWithTerms writes a record and its index entries under the shard's lock.
// The status keyUnknown means that corruption hides whether the key has a record. Only a write with ReplaceCorrupt
// continues then. It adds a new entry, and removes the corrupt ones.
func (e *Engine) writeWithTerms(w *store.Write, terms *termUpdate) error {
	p, s, tag := e.locateKey(w.Bucket, w.Hash)
	l := layoutOf(w.Key, &w.Record)
	accessed := w.LastAccess
	if accessed == 0 {
		accessed = uint32(e.now() / 1000)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ref, status := s.findRecord(p, tag, w.Bucket, w.Key)
	if err := s.checkPrecondition(w, &ref, status); err != nil {
		return err
	}
	fitsOldPayload := status == keyPresent && w.Record.Len() <= ref.header.payloadLen
	prio := priorityOf(w, fitsOldPayload)
	if l.fields&fieldFragments != 0 {
		return e.writeFragmented(p, s, tag, l, w, terms, accessed, prio)
	}
	if status != keyAbsent {
		// Omit the terms that the old record has indexed. diffAgainst treats a zero header as a corrupt record.
		terms.diffAgainst(w, &ref.header)
	}
	if err := e.insertTerms(s, terms, w.Hash, prio); err != nil {
		return err
	}
	if status != keyPresent {
		loc, ok := s.allocSlot(l.size, prio, true /* allowLarger */)
		if !ok {
			return errFull
		}
		if !s.insertEntry(p, tag, loc, prio) {
			s.freeSlot(loc)
			return errFull
		}
		encodeHeader(s.memoryAt(loc), l, w, accessed)
		s.countWrite(p, tag, nil, w, l.due)
		if status == keyUnknown {
			s.removeCorruptEntries(p, tag, w.Bucket, w.Hash, w.Key, loc)
		}
		return nil
	}
	// Overwrite in place unless the partition is pinned, or the record needs another size class.
	old := ref.header
	size := s.sizeOf(ref.loc)
	canOverwrite := !p.isPinned() && !old.isFragmented() && l.size <= size
	if !canOverwrite || classOf(l.size) != classOf(size) {
		isMoved, err := s.relocateRecord(p, tag, ref, l, w, accessed, prio, canOverwrite)
		if isMoved || err != nil {
			return err
		}
	}
	s.countWrite(p, tag, &old, w, l.due)
	encodeHeader(s.memoryAt(ref.loc), l, w, accessed)
	return nil
}

// priorityOf returns how much of the reserve a write may use. fitsOldPayload means that the write replaces a record
// whose payload is no shorter.
func priorityOf(w *store.Write, fitsOldPayload bool) allocPriority {
	switch {
	case w.Record.Tombstone:
		return priorityDelete
	case !w.UseReserve:
		return priorityGrow
	case w.Record.Ballot == w.ExpectedBallot:
		// A write that keeps the ballot stores a promise, which a delete needs before it can write its tombstone.
		return priorityDelete
	case fitsOldPayload:
		return priorityRewrite
	}
	return priorityRepair
}

// checkPrecondition returns an error unless the stored record is the one that w expects.
func (s *shard) checkPrecondition(w *store.Write, ref *recordRef, status lookupStatus) error {
	if w.ReplaceCorrupt {
		hasCorruptValue := status == keyPresent && !s.isPayloadIntact(&ref.header)
		if status == keyUnknown || hasCorruptValue {
			return nil
		}
		return errConflict
	}
	var ballot, promise kv.Ballot
	switch status {
	case keyUnknown:
		return corruptError(w.Key, "cannot verify its ballot before the write")
	case keyPresent:
		ballot, promise = ref.header.ballot(), ref.header.promise()
	}
	if ballot != w.ExpectedBallot || promise != w.ExpectedPromise {
		return errConflict
	}
	return nil
}

// relocateRecord writes a record to a new slot, releases the old one and returns true. If memory is
// short and canOverwrite is true, it does nothing and returns false with no error. canOverwrite means
// that the old slot is large enough, is not fragmented, and is not in a pinned partition.
func (s *shard) relocateRecord(
	p *partition, tag uint32, ref recordRef, l layout, w *store.Write, accessed uint32, prio allocPriority,
	canOverwrite bool,
) (isMoved bool, _ error) {
	if canOverwrite {
		// The move is optional, so it leaves the pages above the limit to writes that need a new slot.
		prio = min(prio, priorityMove)
	}
	loc, ok := s.allocSlot(l.size, prio, !canOverwrite /* allowLarger */)
	if !ok && canOverwrite {
		return false, nil
	}
	if !ok && w.Record.Tombstone {
		// A delete must not fail because a reader pins the old slot or the tombstone is larger.
		prio = priorityUnlimited
		loc, ok = s.allocSlot(l.size, prio, true /* allowLarger */)
	}
	if !ok {
		return false, errFull
	}
	if w.Record.Tombstone {
		prio = priorityUnlimited
	}
	if !s.replaceEntry(p, ref, tag, loc, prio) {
		s.freeSlot(loc)
		return false, errFull
	}
	encodeHeader(s.memoryAt(loc), l, w, accessed)
	s.countWrite(p, tag, &ref.header, w, l.due)
	s.releaseRecord(p, ref.loc, &ref.header)
	return true, nil
}

// writeFragmented writes a record whose payload needs several slots. It is called and returns with
// the shard's lock held, but releases the lock while it copies the payload.
func (e *Engine) writeFragmented(
	p *partition, s *shard, tag uint32, l layout, w *store.Write, terms *termUpdate, accessed uint32,
	prio allocPriority,
) error {
	loc, ok := s.allocFragmented(l, w.Record.Len(), prio)
	if !ok {
		return errFull
	}
	v := s.memoryView
	s.mu.Unlock()
	v.fillFragments(loc, l, w, accessed)
	s.mu.Lock()
	// The record may have changed while the lock was released.
	ref, status := s.findRecord(p, tag, w.Bucket, w.Key)
	err := s.checkPrecondition(w, &ref, status)
	if err == nil {
		if status != keyAbsent {
			terms.diffAgainst(w, &ref.header)
		}
		err = e.insertTerms(s, terms, w.Hash, prio)
	}
	switch {
	case err != nil:
	case status != keyPresent:
		if !s.insertEntry(p, tag, loc, prio) {
			err = errFull
			break
		}
		s.countWrite(p, tag, nil, w, l.due)
		if status == keyUnknown {
			s.removeCorruptEntries(p, tag, w.Bucket, w.Hash, w.Key, loc)
		}
	default:
		if !s.replaceEntry(p, ref, tag, loc, prio) {
			err = errFull
			break
		}
		s.countWrite(p, tag, &ref.header, w, l.due)
		s.releaseRecord(p, ref.loc, &ref.header)
	}
	if err != nil {
		h, ok := parseHeader(s.memoryAt(loc))
		if !ok {
			panic("memory: a record just written cannot be read")
		}
		s.freeRecord(loc, &h)
	}
	return err
}

// allocFragmented allocates a header slot and the fragments for n bytes, and stores the fragments'
// locs in the header.
func (s *shard) allocFragmented(l layout, n int, prio allocPriority) (loc uint32, ok bool) {
	loc, ok = s.allocSlot(l.size, prio, true /* allowLarger */)
	if !ok {
		return 0, false
	}
	le := binary.LittleEndian
	first := l.fragmentsOffset() + 4
	for off := first; n > 0; off += 4 {
		fragment, ok := s.allocSlot(fragmentLen(n), prio, true)
		if !ok {
			for ; off > first; off -= 4 {
				s.freeSlot(le.Uint32(s.memoryAt(loc)[off-4:]))
			}
			s.freeSlot(loc)
			return 0, false
		}
		le.PutUint32(s.memoryAt(loc)[off:], fragment)
		n -= fragmentLen(n)
	}
	return loc, true
}

// fillFragments writes the payload and then the header.
func (v *memoryView) fillFragments(loc uint32, l layout, w *store.Write, accessed uint32) {
	le := binary.LittleEndian
	slot := v.memoryAt(loc)
	off := l.fragmentsOffset()
	value, meta := w.Record.Item.Value, w.Record.CausalMeta
	le.PutUint32(slot[off:], crc32.Update(crc32.Checksum(value, castagnoli), castagnoli, meta))
	for len(value)+len(meta) > 0 {
		off += 4
		fragment := v.memoryAt(le.Uint32(slot[off:]))[:fragmentLen(len(value)+len(meta))]
		n := copy(fragment, value)
		value = value[n:]
		n = copy(fragment[n:], meta)
		meta = meta[n:]
	}
	encodeHeader(slot, l, w, accessed)
}

// releaseRecord frees a record's slots now, or once the current pins are gone.
func (s *shard) releaseRecord(p *partition, loc uint32, h *header) {
	if h.isFragmented() {
		locs, _ := h.fragmentLocs()
		for ; len(locs) > 0; locs = locs[4:] {
			s.releaseSlot(p, binary.LittleEndian.Uint32(locs))
		}
	}
	s.releaseSlot(p, loc)
}

// freeRecord immediately frees a record that was never visible to readers.
func (s *shard) freeRecord(loc uint32, h *header) {
	s.releaseRecord(&partition{}, loc, h)
}

// countWrite updates the counts and the due index. old is the replaced record, or nil. due is the record's
// store.DueTime.
func (s *shard) countWrite(p *partition, tag uint32, old *header, w *store.Write, due int64) {
	if old != nil {
		s.uncountRecord(p, old)
	}
	s.writes++
	d := store.CountRecord(w.Record.Kind(), len(w.Key)+w.Record.Len())
	p.counts.Add(d)
	s.counts.Add(d)
	p.addDue(tag, due)
}

func (s *shard) uncountRecord(p *partition, h *header) {
	d := store.CountRecord(h.kind(), h.keyLen+h.payloadLen)
	p.counts.Sub(d)
	s.counts.Sub(d)
}

// WriteNew implements store.Engine. Each write expects that its key has no record, so existing keys are skipped.
func (e *Engine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	for i := range entries {
		entry := &entries[i]
		if e.applyAndCount(&store.Write{Bucket: b, Hash: entry.Hash, Key: entry.Key, Record: entry.Record}) != nil {
			skipped = append(skipped, i)
		}
	}
	e.Barrier(w)
	return skipped
}
