package disk

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A read first searches its key's shard (shard.go). After a miss, it reads Pebble without the shard's lock
// (lookup.go). It may have to load the body of a split record even if the shard has the header.

// Get implements store.Engine.
func (e *Engine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	var r recordRead
	r.setKey(b, hash, key)
	r.access = a
	r.buf, r.start = dst, len(dst)
	if err := e.readRecord(&r); err != nil {
		return store.ReadResult{}, dst, err
	}
	if len(r.buf) > r.start && !r.hasPayload {
		r.compactPayload()
	}
	return r.result, r.buf, nil
}

// Head implements store.Engine. It does not read the body of a split record.
func (e *Engine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	var r recordRead
	r.setKey(b, hash, key)
	r.at.HeadOnly = true
	if err := e.readRecord(&r); err != nil {
		return store.ReadResult{}, err
	}
	r.result.Record.Item.Value, r.result.Record.CausalMeta = nil, nil
	return r.result, nil
}

// recordRead holds the arguments and results of readRecord.
type recordRead struct {
	at     store.Location
	access store.AccessTime
	buf    []byte // Receives the stored record from start on, unless at.HeadOnly is set
	start  int
	// hasPayload means that buf has received the value and the causal metadata instead.
	hasPayload bool

	result    store.ReadResult // With at.HeadOnly, its value and causal metadata are invalid
	extension store.Extension
}

// setKey sets the fields in place. The compiler would build a composite literal elsewhere, and then copy it.
func (r *recordRead) setKey(b kv.Bucket, hash uint64, key []byte) {
	r.at.Bucket, r.at.Hash, r.at.Key = b, hash, key
}

// resetResult discards the outcome of an attempt.
func (r *recordRead) resetResult() {
	r.buf = r.buf[:r.start]
	r.hasPayload = false
	r.result = store.ReadResult{}
	r.extension = store.Extension{}
}

// decodeResult decodes a stored record into r.result, which then aliases raw.
func (r *recordRead) decodeResult(raw []byte) (err error) {
	rec := &r.result.Record
	err = decodeStored(rec, &r.extension, r.at.Key, raw, !r.at.HeadOnly)
	r.result.ValueLen = valueLenOf(rec, &r.extension)
	r.result.CausalMetaLen = len(rec.CausalMeta)
	return err
}

// copySplit reads a split record from the memory tier. It copies the value only once.
func (r *recordRead) copySplit(header, body []byte) (err error) {
	rec := &r.result.Record
	r.extension, err = rec.DecodeExtended(r.at.Key, header)
	if err == nil {
		r.buf, err = layout.AppendValue(r.buf, r.extension, body)
	}
	if err != nil {
		return err
	}
	end := len(r.buf)
	r.buf = append(r.buf, rec.CausalMeta...)
	rec.Item.Value = r.buf[r.start:end:end]
	if len(rec.CausalMeta) > 0 {
		rec.CausalMeta = slices.Clip(r.buf[end:])
	}
	r.result.ValueLen = len(rec.Item.Value)
	r.result.CausalMetaLen = len(rec.CausalMeta)
	r.hasPayload = true
	return nil
}

// compactPayload replaces the stored record in r.buf with its value and causal metadata.
func (r *recordRead) compactPayload() {
	rec := &r.result.Record
	if r.extension.ValueLen > 0 && len(rec.CausalMeta) > 0 { // A split record's value would overwrite the metadata
		r.buf = append(r.buf, rec.CausalMeta...)
		rec.CausalMeta = r.buf[len(r.buf)-len(rec.CausalMeta):]
	}
	end := r.start + len(rec.Item.Value)
	r.buf = append(r.buf[:r.start], rec.Item.Value...) // A patched value can be longer than its record
	rec.Item.Value = r.buf[r.start:end:end]
	if len(rec.CausalMeta) > 0 {
		metaStart := end
		end += len(rec.CausalMeta)
		r.buf = append(r.buf, rec.CausalMeta...)
		rec.CausalMeta = r.buf[metaStart:end:end]
	}
}

// readRecord reads a record from the memory tier, and whatever that lacks from Pebble. For a split record, the
// memory tier may have only the header. readRecord repeats the read if a write overtook the lookup, or if the
// cached copy was corrupt.
func (e *Engine) readRecord(r *recordRead) error {
	mixed := mixHash(r.at.Bucket, r.at.Hash)
	s := &e.mem.shards[shardOf(mixed)]
	// A head or a split record is decoded under the lock, because raw is in the shard's memory. A whole record is
	// copied first, and decoded after the unlock.
	for ; ; r.resetResult() {
		s.mu.Lock()
		if err := e.health.checkOpen(); err != nil {
			s.mu.Unlock()
			return fmt.Errorf("reading a record: %w", err)
		}
		// Read the drop count under the lock, so that it reflects every completed drop.
		id := keyID{mixed, e.buckets.dropCounts[r.at.Bucket].Load(), r.at.Bucket}
		// If isKnown is true, an empty raw means that the key is absent. findRecord sets r.result.Unsynced for a
		// pending write, for which Pebble may have no copy yet.
		raw, isKnown := e.mem.findRecord(s, id, r)
		isFromCache := !r.result.Unsynced
		needsBody := !r.at.HeadOnly && store.IsSplit(raw)
		var header, body []byte
		if needsBody {
			header, body = store.CutHeader(raw)
		}
		if needsBody && len(body) == 0 {
			body = s.cache.findBody(id, r.at.Key)
			isKnown = len(body) > 0
			isFromCache = true
		}
		if !r.at.HeadOnly && len(body) == 0 {
			r.buf = append(r.buf, raw...)
		}
		if !isKnown {
			isValid, err := e.loadIntoCache(s, id, r)
			s.mu.Unlock()
			if !isValid {
				continue
			}
			if err != nil {
				return e.health.reportReadError(r.at.Key, err)
			}
			return nil
		}
		s.hits++
		var err error
		if r.at.HeadOnly && len(raw) > 0 {
			err = r.decodeResult(raw)
		} else if needsBody {
			err = r.copySplit(header, body)
		}
		s.mu.Unlock()
		if len(r.buf) > r.start && !needsBody {
			err = r.decodeResult(r.buf[r.start:])
		}
		if err == nil {
			return nil
		}
		err = e.health.reportCorrupt(r.at.Key, err)
		if !isFromCache {
			return err
		}
		s.mu.Lock()
		s.cache.removeRecord(id, r.at.Key) // Retry from disk
		s.mu.Unlock()
	}
}

// loadIntoCache completes a read from Pebble and reports whether its outcome is valid. The caller
// holds s.mu, which loadIntoCache releases while it reads.
func (e *Engine) loadIntoCache(s *shard, id keyID, r *recordRead) (isValid bool, err error) {
	buf := r.buf
	hadHeader := len(r.buf) > r.start
	if r.at.HeadOnly {
		scratch := e.scratch.Get().(*[]byte)
		defer func() { e.releaseScratch(scratch, buf) }()
		buf = *scratch
	}
	s.misses++
	version := s.versions[versionSlot(id.mixed)]
	expectMiss := s.lastLookupMissed
	s.mu.Unlock()
	buf, err = e.db.loadStored(lookup{r.at, expectMiss}, buf, r.start)
	if !r.at.HeadOnly {
		r.buf = buf
	}
	raw := buf[r.start:]
	if err == nil && len(raw) > 0 {
		err = r.decodeResult(raw)
	}
	s.mu.Lock()
	if errors.Is(err, layout.ErrBodyMissing) {
		e.buckets.awaitDrop(s, id.bucket) // A drop deletes the body before it changes the drop count
	}
	// Pebble had every write that was applied before version was read. After a later write, its header
	// may be stale or not durable. A body that matches the header from memory is still right.
	if version != s.versions[versionSlot(id.mixed)] || id.dropCount != e.buckets.dropCounts[id.bucket].Load() {
		return hadHeader && err == nil, nil
	}
	s.lastLookupMissed = err == nil && len(raw) == 0
	if s.lastLookupMissed {
		s.absent.addKey(id, r.at.Key)
	} else if f := &r.result; err == nil && e.health.checkOpen() == nil {
		s.cache.putRecord(id, r.at.Key, raw, entryMeta{
			ballot:     f.Record.Ballot,
			kind:       f.Record.Kind(),
			payloadLen: f.ValueLen + f.CausalMetaLen,
			lastAccess: cmp.Or(uint32(r.access), f.LastAccess),
			fetched:    f.Fetched || r.access != store.NoAccess,
		})
	}
	return true, err
}

// releaseScratch returns a buffer to the pool. grown is what appending has made of it.
func (e *Engine) releaseScratch(scratch *[]byte, grown []byte) {
	if cap(grown) <= maxRetainedBytes {
		*scratch = grown[:0]
	}
	e.scratch.Put(scratch)
}
