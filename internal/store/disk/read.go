package disk

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

// Get implements store.Engine. It searches the pending writes, bulk runs, the cache and the known
// absent keys, in that order, and then reads from Pebble.
func (e *Engine) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (result store.ReadResult, _ []byte, err error) {
	mixed := mixHash(b, hash)
	s := &e.mem.shards[shardOf(mixed)]
	start := len(dst)
	for {
		s.mu.Lock()
		if err := e.health.checkOpen(); err != nil {
			s.mu.Unlock()
			return store.ReadResult{}, dst, fmt.Errorf("reading a record: %w", err)
		}
		// Read the generation under the lock, so that it reflects every completed drop.
		id := keyID{mixed, e.buckets.gens[b].Load(), b}
		if p, entry := s.findPending(id, key); entry != nil {
			result.Unsynced, result.Fetched, result.LastAccess = true, entry.fetched, entry.lastAccess
			if a != store.NoAccess {
				entry.fetched, entry.lastAccess = true, uint32(a)
			}
			s.hits++
			if entry.isPurge() {
				s.mu.Unlock()
				return store.ReadResult{Unsynced: true}, dst, nil
			}
			dst = append(dst, p.recordOf(entry)...)
			s.mu.Unlock()
			dst, err = e.decodeResult(&result, key, dst, start)
			return result, dst, err
		}
		if rec := e.mem.runs.findRecord(b, hash, key); rec != nil {
			s.hits++
			dst = append(dst, rec...)
			s.mu.Unlock()
			result.Unsynced = true
			dst, err = e.decodeResult(&result, key, dst, start)
			return result, dst, err
		}
		if slot := s.cache.findSlot(id, key); slot >= 0 {
			entry := s.cache.entryAt(slot)
			result.Fetched, result.LastAccess = entry.hasFlag(flagFetched), entry.lastAccess()
			if a != store.NoAccess {
				entry.setFlag(flagFetched|flagRecent, true)
				entry.setLastAccess(uint32(a))
			}
			s.hits++
			dst = append(dst, entry.record()...)
			s.mu.Unlock()
			if dst, err = e.decodeResult(&result, key, dst, start); err == nil {
				return result, dst, nil
			}
			// The cached copy is corrupt. Evict it and retry from disk.
			s.mu.Lock()
			if slot := s.cache.findSlot(id, key); slot >= 0 {
				s.cache.removeSlot(slot)
			}
			s.mu.Unlock()
			continue
		}
		if s.absent.hasKey(id, key) {
			s.hits++
			s.mu.Unlock()
			return store.ReadResult{}, dst, nil
		}
		s.misses++
		version, expectMiss := s.versions[versionSlot(mixed)], s.lastLookupMissed
		s.mu.Unlock()

		// The key is not in memory. Read it from Pebble without the lock.
		var rec store.Record
		var ok bool
		rec, dst, ok, err = e.db.loadRecord(b, hash, key, dst, expectMiss)

		s.mu.Lock()
		// Pebble had every write that was applied before version was read. After a later write, the
		// result may be stale or not durable, so retry.
		if version != s.versions[versionSlot(mixed)] || id.gen != e.buckets.gens[b].Load() {
			s.mu.Unlock()
			dst = dst[:start]
			continue
		}
		if s.lastLookupMissed = err == nil && !ok; s.lastLookupMissed {
			s.absent.addKey(id, key)
		}
		if err != nil || !ok {
			s.mu.Unlock()
			return store.ReadResult{}, dst[:start], err
		}
		if e.health.checkOpen() == nil {
			s.cache.putRecord(id, key, dst[start:], entryMeta{
				ballot: rec.Ballot, kind: rec.Kind(), payloadLen: rec.Len(),
				lastAccess: uint32(a), fetched: a != store.NoAccess,
			})
		}
		s.mu.Unlock()
		dst = compactPayload(&rec, dst, start)
		return store.ReadResult{Record: rec, ValueLen: len(rec.Item.Value), CausalMetaLen: len(rec.CausalMeta)}, dst, nil
	}
}

// Head implements store.Engine. It verifies the whole record, including the value.
func (e *Engine) Head(b unkai.Bucket, hash uint64, key []byte) (result store.ReadResult, _ error) {
	mixed := mixHash(b, hash)
	s := &e.mem.shards[shardOf(mixed)]
	s.mu.Lock()
	id := keyID{mixed, e.buckets.gens[b].Load(), b}
	if e.health.checkOpen() == nil {
		var raw []byte
		inMemory := true
		if p, entry := s.findPending(id, key); entry != nil {
			result, raw = store.ReadResult{Unsynced: true, Fetched: entry.fetched, LastAccess: entry.lastAccess}, p.recordOf(entry)
			if entry.isPurge() {
				s.hits++
				s.mu.Unlock()
				return store.ReadResult{Unsynced: true}, nil
			}
		} else if rec := e.mem.runs.findRecord(b, hash, key); rec != nil {
			result, raw = store.ReadResult{Unsynced: true}, rec
		} else if slot := s.cache.findSlot(id, key); slot >= 0 {
			entry := s.cache.entryAt(slot)
			result, raw = store.ReadResult{Fetched: entry.hasFlag(flagFetched), LastAccess: entry.lastAccess()}, entry.record()
		} else {
			inMemory = false
		}
		if inMemory && result.Record.Decode(key, raw) == nil {
			result.ValueLen, result.CausalMetaLen = len(result.Record.Item.Value), len(result.Record.CausalMeta)
			result.Record.Item.Value, result.Record.CausalMeta = nil, nil
			s.hits++
			s.mu.Unlock()
			return result, nil
		}
	}
	s.mu.Unlock()
	buf := e.scratch.Get().(*[]byte)
	result, raw, err := e.Get(b, hash, key, (*buf)[:0], store.NoAccess)
	result.Record.Item.Value, result.Record.CausalMeta = nil, nil
	if cap(raw) <= maxRetainedBytes {
		*buf = raw[:0]
	}
	e.scratch.Put(buf)
	return result, err
}

// decodeResult decodes the record at dst[start:] into result, and leaves only its value and causal
// metadata there.
func (e *Engine) decodeResult(result *store.ReadResult, key, dst []byte, start int) ([]byte, error) {
	if err := result.Record.Decode(key, dst[start:]); err != nil {
		*result = store.ReadResult{}
		return dst[:start], e.health.reportCorrupt(key, err)
	}
	result.ValueLen, result.CausalMetaLen = len(result.Record.Item.Value), len(result.Record.CausalMeta)
	return compactPayload(&result.Record, dst, start), nil
}

// compactPayload moves r's value and causal metadata, which alias dst[start:], to the start of that
// slice.
func compactPayload(r *store.Record, dst []byte, start int) []byte {
	end := start + copy(dst[start:], r.Item.Value)
	r.Item.Value = dst[start:end:end]
	if len(r.CausalMeta) > 0 { // It follows the value, so moving the value did not overwrite it
		metaStart := end
		end += copy(dst[metaStart:], r.CausalMeta)
		r.CausalMeta = dst[metaStart:end:end]
	}
	return dst[:end]
}

// loadRecord reads a record from Pebble and appends its encoding to dst, even if it is corrupt.
// expectMiss selects a lookup that is cheaper for an absent key, provided that the Bloom filters
// stay cached. Reading a filter costs much more than reading the data block that it avoids.
func (d *database) loadRecord(b unkai.Bucket, hash uint64, key, dst []byte, expectMiss bool) (store.Record, []byte, bool, error) {
	if d.testHookLoaded != nil {
		defer d.testHookLoaded()
	}
	defer d.device.finishLookup(d.device.startLookup())
	start := len(dst)
	dst = appendRecordKey(dst, b, hash, key)
	find := d.getValue
	if expectMiss = expectMiss && d.filtersFit.Load(); expectMiss {
		find = d.seekValue
	}
	dst, ok, err := find(dst, start)
	if err != nil && expectMiss {
		// A restored record shadows a corrupt block below it, but seekValue reads all levels.
		dst = appendRecordKey(dst[:start], b, hash, key)
		dst, ok, err = d.getValue(dst, start)
	}
	if err != nil {
		return store.Record{}, dst[:start], false, d.health.reportReadError(key, err)
	}
	if !ok {
		return store.Record{}, dst[:start], false, nil
	}
	rec, err := store.DecodeRecord(key, dst[start:])
	if err != nil {
		return store.Record{}, dst, false, d.health.reportCorrupt(key, err)
	}
	return rec, dst, true, nil
}

// getValue replaces the Pebble key in dst[start:] with its value.
func (d *database) getValue(dst []byte, start int) ([]byte, bool, error) {
	raw, closer, err := d.Get(dst[start:])
	if errors.Is(err, pebble.ErrNotFound) {
		return dst, false, nil
	}
	if err != nil {
		return dst, false, err
	}
	dst = append(dst[:start], raw...)
	return dst, true, closer.Close() // Only Close reports an unreadable separated value
}

var (
	withFilters      = pebble.IterOptions{UseL6Filters: true}
	withoutMemTables = pebble.IterOptions{UseL6Filters: true, OnlyReadGuaranteedDurable: true}
)

// seekValue is like getValue but also uses the Bloom filters of the last level, which has most
// blocks. It is slower for an existing key, but reads no data block there for an absent key.
func (d *database) seekValue(dst []byte, start int) ([]byte, bool, error) {
	options := &withFilters
	if hash, _, _ := splitRecordKey(dst[start:]); d.memFilter.canSkipMemTables(hash) {
		options = &withoutMemTables
	}
	it, err := d.NewIter(options)
	if err != nil {
		return dst, false, err
	}
	ok := it.SeekPrefixGE(dst[start:])
	if ok {
		dst = append(dst[:start], it.Value()...)
	}
	return dst, ok, errors.Join(it.Error(), it.Close())
}

// currentState returns the state of the record that w would replace. The caller holds s.mu, which
// currentState releases while it reads from Pebble or waits for a drop.
func (e *Engine) currentState(s *shard, w *store.Write, mixed uint64) (keyID, recordState, error) {
	for {
		e.buckets.awaitDrop(s, w.Bucket)
		id := keyID{mixed, e.buckets.gens[w.Bucket].Load(), w.Bucket}
		if state, ok := s.stateInMemory(id, w.Key); ok {
			return id, state, nil
		}
		if raw := e.mem.runs.findRecord(w.Bucket, w.Hash, w.Key); raw != nil {
			rec, err := store.DecodeRecord(w.Key, raw)
			if err != nil {
				err = e.health.reportCorrupt(w.Key, err)
			}
			return id, stateOf(&rec), err
		}
		if s.absent.hasKey(id, w.Key) {
			return id, recordState{}, nil
		}
		s.misses++
		version := s.versions[versionSlot(mixed)]
		s.mu.Unlock()
		state, err := e.loadState(w)
		s.mu.Lock()
		e.buckets.awaitDrop(s, w.Bucket)
		if version == s.versions[versionSlot(mixed)] && id.gen == e.buckets.gens[w.Bucket].Load() {
			return id, state, err
		}
	}
}

func (e *Engine) loadState(w *store.Write) (recordState, error) {
	buf := e.scratch.Get().(*[]byte)
	rec, raw, _, err := e.db.loadRecord(w.Bucket, w.Hash, w.Key, (*buf)[:0], w.ExpectedBallot == 0)
	state := stateOf(&rec)
	if err != nil && (w.ReplaceCorrupt || w.Record.Kind() == store.KindNone) {
		if len(raw) > 0 {
			state.kind, state.payloadLen = store.GuessCorruptRecord(w.Key, raw)
		} else if n := e.db.separatedLen(w); n > 0 {
			state.kind, state.payloadLen = store.KindItem, guessPayloadLen(n)
		}
	}
	if cap(raw) <= maxRetainedBytes {
		*buf = raw[:0]
	}
	e.scratch.Put(buf)
	return state, err
}

// separatedLen returns the encoded length of the record that w would replace, without reading its
// value. It returns 0 unless the record is in a blob file.
func (d *database) separatedLen(w *store.Write) int {
	it, err := d.NewIter(nil)
	if err != nil {
		return 0
	}
	defer func() { _ = it.Close() }() // The caller has already reported the record as corrupt
	if !it.SeekPrefixGE(appendRecordKey(nil, w.Bucket, w.Hash, w.Key)) {
		return 0
	}
	if value := it.LazyValue(); value.Fetcher != nil {
		return value.Len()
	}
	return 0
}
