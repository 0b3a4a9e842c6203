package memory

import (
	"encoding/binary"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file reads one record by its key. The key's hash selects a partition, its shard and a tag. Get copies the
// fragments of a long value without the lock, under a pin. A lookup returns keyUnknown if corruption hides whether
// the key exists.

// Head implements store.Engine. It does not verify the checksum of a fragmented value.
func (e *Engine) Head(b kv.Bucket, hash uint64, key []byte) (found store.ReadResult, _ error) {
	p, s, tag := e.locateKey(b, hash)
	s.mu.Lock()
	ref, status := s.findRecord(p, tag, b, key)
	if status == keyPresent {
		ref.header.fillResult(&found)
	}
	s.mu.Unlock()
	if status == keyUnknown {
		return store.ReadResult{}, corruptLookupError(key)
	}
	return found, nil
}

// fillResult decodes the header into f. Returning a copy would double the cost.
func (h *header) fillResult(f *store.ReadResult) {
	h.decodeRecord(&f.Record)
	f.CausalMetaLen = h.causalMetaLen()
	f.ValueLen = h.payloadLen - f.CausalMetaLen
	f.Fetched = h.slot[offFetched] != 0
	f.LastAccess = binary.LittleEndian.Uint32(h.slot[offAccessed:])
}

func corruptLookupError(key []byte) error {
	return corruptError(key, "checksum mismatch in the record or its hash table entry")
}

// Get implements store.Engine.
func (e *Engine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, access store.AccessTime,
) (found store.ReadResult, _ []byte, _ error) {
	p, s, tag := e.locateKey(b, hash)
	s.mu.Lock()
	ref, status := s.findRecord(p, tag, b, key)
	if status != keyPresent {
		s.mu.Unlock()
		if status == keyUnknown {
			return store.ReadResult{}, dst, corruptLookupError(key)
		}
		return store.ReadResult{}, dst, nil
	}
	h := &ref.header
	h.fillResult(&found)
	if access != store.NoAccess {
		h.slot[offFetched] = 1
		binary.LittleEndian.PutUint32(h.slot[offAccessed:], uint32(access))
	}
	start := len(dst)
	if !h.isFragmented() {
		dst = append(dst, h.inlinePayload()...)
		s.mu.Unlock()
		setPayload(&found.Record, dst[start:], found.CausalMetaLen)
		return found, dst, nil
	}
	// Pin the partition and copy a fragmented value without holding the lock.
	pin := p.addPin()
	v, headerCopy := s.memoryView, *h
	s.mu.Unlock()
	dst, ok := v.appendPayload(dst, &headerCopy)
	s.mu.Lock()
	s.removePin(p, pin)
	if !ok {
		s.corruptions++
	}
	s.mu.Unlock()
	if !ok {
		return store.ReadResult{}, dst, corruptError(key, "checksum mismatch in the value")
	}
	setPayload(&found.Record, dst[start:], found.CausalMetaLen)
	return found, dst, nil
}
