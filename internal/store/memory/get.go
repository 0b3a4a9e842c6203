package memory

import (
	"encoding/binary"

	"unkai"
	"unkai/internal/store"
)

// Head implements store.Engine. Of a value in pieces it does not see whether it
// is as it was written.
func (e *Engine) Head(b unkai.Bucket, hash uint64, key []byte) (found store.ReadResult, _ error) {
	p, s, tag := e.locate(b, hash)
	s.mu.Lock()
	at, f := s.find(p, tag, b, key)
	if f == present {
		at.head.tell(&found)
	}
	s.mu.Unlock()
	if f == unknown {
		return store.ReadResult{}, unreadable(key)
	}
	return found, nil
}

// tell fills in what the head knows. In place: to copy it would cost as much.
func (h *head) tell(f *store.ReadResult) {
	h.decode(&f.Record)
	f.CausalMetaLen = h.tailLen()
	f.ValueLen = h.length - f.CausalMetaLen
	f.Fetched, f.LastAccess = h.slot[atFetched] != 0, binary.LittleEndian.Uint32(h.slot[atAccessed:])
}

func unreadable(key []byte) error {
	return damaged(key, "checksum mismatch in the record or its hash table entry")
}

// Get implements store.Engine.
func (e *Engine) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (found store.ReadResult, _ []byte, _ error) {
	p, s, tag := e.locate(b, hash)
	s.mu.Lock()
	at, f := s.find(p, tag, b, key)
	if f != present {
		s.mu.Unlock()
		if f == unknown {
			return store.ReadResult{}, dst, unreadable(key)
		}
		return store.ReadResult{}, dst, nil
	}
	h := &at.head
	h.tell(&found)
	if a != store.NoAccess {
		h.slot[atFetched] = 1
		binary.LittleEndian.PutUint32(h.slot[atAccessed:], uint32(a))
	}
	start := len(dst)
	if !h.inPieces() {
		dst = append(dst, h.contents()...)
		s.mu.Unlock()
		separate(&found.Record, dst[start:], found.CausalMetaLen)
		return found, dst, nil
	}
	// A long value is copied without the lock.
	pin, v, long := p.pin(), s.view, *h
	s.mu.Unlock()
	dst, ok := v.appendContents(dst, &long)
	s.mu.Lock()
	s.unpin(p, pin)
	if !ok {
		s.damaged++
	}
	s.mu.Unlock()
	if !ok {
		return store.ReadResult{}, dst, damaged(key, "checksum mismatch in the value")
	}
	separate(&found.Record, dst[start:], found.CausalMetaLen)
	return found, dst, nil
}
