package memory

import (
	"encoding/binary"

	"unkai"
	"unkai/internal/store"
)

// Head implements store.Engine. Of a value in pieces it does not see whether it
// is as it was written.
func (e *Engine) Head(b unkai.Bucket, hash uint64, key []byte) (found store.Found, _ error) {
	p, s, tag := e.locate(b, hash)
	s.mu.Lock()
	at, f := s.find(p, tag, b, key)
	if f == present {
		at.head.tell(&found)
	}
	s.mu.Unlock()
	if f == unknown {
		return store.Found{}, unreadable(key)
	}
	return found, nil
}

// tell fills in what the head knows. In place: to copy it would cost as much.
func (h *head) tell(f *store.Found) {
	h.decode(&f.Record)
	f.TailSize = h.tailLen()
	f.Size = h.length - f.TailSize
	f.Fetched, f.Accessed = h.slot[atFetched] != 0, binary.LittleEndian.Uint32(h.slot[atAccessed:])
}

func unreadable(key []byte) error {
	return damaged(key, "checksum mismatch in the record or its hash table entry")
}

// Get implements store.Engine.
func (e *Engine) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.Access) (found store.Found, _ []byte, _ error) {
	p, s, tag := e.locate(b, hash)
	s.mu.Lock()
	at, f := s.find(p, tag, b, key)
	if f != present {
		s.mu.Unlock()
		if f == unknown {
			return store.Found{}, dst, unreadable(key)
		}
		return store.Found{}, dst, nil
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
		separate(&found.Record, dst[start:], found.TailSize)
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
		return store.Found{}, dst, damaged(key, "checksum mismatch in the value")
	}
	separate(&found.Record, dst[start:], found.TailSize)
	return found, dst, nil
}
