package memory

import (
	"encoding/binary"
	"fmt"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A purge applies only if the record still has the ballot that the caller has read. This file also removes corrupt
// records.
//
// A snapshot can share a hash table, which unshareTable must copy before a change. A purge can therefore fail for
// lack of memory.

// PurgeAll implements store.Engine.
func (e *Engine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	for i := range requests {
		requests[i].Err = e.purgeRecord(b, &requests[i])
	}
}

// allowsCorrupt reports whether a purge may remove a corrupt record.
func allowsCorrupt(r *store.PurgeRequest) bool { return r.Ballot == 0 && r.Digest == 0 }

// matchesHeader reports whether a record is the one that a purge expects. The promise field of an always-writable
// record is a digest, which reveals a merge.
func matchesHeader(r *store.PurgeRequest, h *header) bool {
	isEventual := h.causalMetaLen() > 0
	if h.ballot() != r.Ballot || isEventual != (r.Digest != 0) {
		return false
	}
	return !isEventual || h.promise() == r.Digest
}

// mayPurge reports whether a purge may remove the record with an intact header.
func (s *shard) mayPurge(r *store.PurgeRequest, h *header) bool {
	if matchesHeader(r, h) {
		return true
	}
	return allowsCorrupt(r) && !s.isPayloadIntact(h)
}

func (e *Engine) purgeRecord(b kv.Bucket, r *store.PurgeRequest) error {
	hash, key := r.Hash, r.Key
	p, s, tag := e.locateKey(b, hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	ref, status := s.findRecord(p, tag, b, key)
	switch {
	case status == keyUnknown && !allowsCorrupt(r):
		return corruptError(key, "cannot verify its ballot before the purge")
	case status == keyUnknown:
		e.notifyOutdated(hash, key)
		return s.purgeCorrupt(p, tag, b, hash, key)
	case status == keyAbsent || !s.mayPurge(r, &ref.header):
		return fmt.Errorf("memory: purge of %q: %w", key, store.ErrConflict)
	}
	if !s.unshareTable(p, ref.t, priorityUnlimited) {
		return errFull
	}
	if ref.header.causalMetaLen() == 0 {
		atomicutil.StoreMax(&e.minBallots[b], uint64(ref.header.promise()))
	}
	// The secondary indexes may have entries for such a record, so the indexer must learn of its removal.
	if ref.header.kind() == store.KindItem || ref.header.causalMetaLen() > 0 {
		e.notifyOutdated(hash, key)
	}
	s.uncountRecord(p, &ref.header)
	s.removeEntry(p, ref)
	s.releaseRecord(p, ref.loc, &ref.header)
	if !p.hasRecords() {
		s.clearTables(p)
	}
	return nil
}

// RaiseMinBallot implements store.Engine.
func (e *Engine) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
	atomicutil.StoreMax(&e.minBallots[b], uint64(at))
	return nil
}

// purgeCorrupt removes the corrupt records that can be attributed to key.
func (s *shard) purgeCorrupt(p *partition, tag uint32, b kv.Bucket, hash uint64, key []byte) error {
	if !s.unshareTable(p, p.tableFor(tag), priorityUnlimited) {
		return errFull
	}
	s.removeCorruptEntries(p, tag, b, hash, key, 0 /* keepLoc */)
	if _, status := s.findRecord(p, tag, b, key); status == keyUnknown {
		return corruptError(key, "a corrupt hash table entry may belong to this key")
	}
	if !p.hasRecords() {
		s.clearTables(p)
	}
	return nil
}

// removeCorruptEntries removes key's corrupt records, except the one at keepLoc, from an unshared
// table. Their slots leak until the process exits, because their headers cannot be trusted. It then
// recounts the partition, because their contribution to the counts is unknown.
func (s *shard) removeCorruptEntries(
	p *partition, tag uint32, b kv.Bucket, hash uint64, key []byte, keepLoc uint32,
) {
	for {
		ref, ok := s.findCorruptEntry(p, tag, b, hash, key, keepLoc)
		if !ok {
			break
		}
		s.removeEntry(p, ref)
	}
	s.recountPartition(p, b)
}

// findCorruptEntry finds a corrupt record that matches the tag and also the key or the hash. That
// many matching bits are not a coincidence.
func (s *shard) findCorruptEntry(
	p *partition, tag uint32, b kv.Bucket, hash uint64, key []byte, keepLoc uint32,
) (recordRef, bool) {
	t := p.tableFor(tag)
	es := s.tableEntries(t)
	for i, n := t.homeIndex(tag), 0; n < len(es) && es[i] != 0; n++ {
		if e := es[i]; e.isIntact() && e.tag() == tag && e.loc() != keepLoc {
			if isCorruptRecordOf(s.memoryAt(e.loc()), b, hash, key) {
				return recordRef{t: t, index: i, loc: e.loc()}, true
			}
		}
		i++
		if i == len(es) {
			i = 0
		}
	}
	return recordRef{}, false
}

// isCorruptRecordOf reports whether a slot has a corrupt header that still shows the key or its hash.
func isCorruptRecordOf(mem []byte, b kv.Bucket, hash uint64, key []byte) bool {
	h, ok := parseHeader(mem)
	if ok && h.isIntact(b) {
		// This is another key, or only the value is corrupt. The normal write path replaces the latter.
		return false
	}
	hasKey := ok && string(h.key()) == string(key)
	hasHash := len(mem) >= fixedLen && binary.LittleEndian.Uint64(mem[offHash:]) == hash
	return hasKey || hasHash
}

// recountPartition sets a partition's counts from its intact records.
func (s *shard) recountPartition(p *partition, b kv.Bucket) {
	var c store.Counts
	forEachTable(p.dir, p.depth, func(t *table, _ uint32) {
		for _, e := range s.tableEntries(t) {
			if e == 0 || !e.isIntact() {
				continue
			}
			if h, ok := parseHeader(s.memoryAt(e.loc())); ok && h.isIntact(b) {
				c.Add(store.CountRecord(h.kind(), h.keyLen+h.payloadLen))
			}
		}
	})
	s.counts.Sub(p.counts)
	s.counts.Add(c)
	p.counts = c
}

// isPayloadIntact verifies the payload checksum of an intact header. It copies the value under the shard's lock, which
// is acceptable because only the removal of a corrupt record calls it.
func (s *shard) isPayloadIntact(h *header) bool {
	_, isIntact := s.appendPayload(nil, h)
	return isIntact
}

// hasRecords reports whether the partition has any record, even a corrupt one.
func (p *partition) hasRecords() bool {
	used := p.counts != store.Counts{}
	if !used {
		forEachTable(p.dir, p.depth, func(t *table, _ uint32) { used = used || t.corrupt || t.used > 0 })
	}
	return used
}
