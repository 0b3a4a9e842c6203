package memory

import (
	"slices"
	"unsafe"

	"unkai/internal/store"
)

// A lookup waits for several cache misses in a row: the shard's lock, the hash table entry, and the record. For a
// pipeline of keys, Prefetch starts each kind of load for all keys together, so that their waits overlap.

// Prefetch implements store.Engine. It loads the locks, then the hash table entries, and then
// the records into the CPU cache. Get repeats the lookup.
// docs/decisions/storage.md#the-memory-engine records the gain.
func (e *Engine) Prefetch(keys []store.Location) {
	var places [store.PrefetchSize]struct {
		p   *partition
		s   *shard
		tag uint32
	}
	for chunk := range slices.Chunk(keys, store.PrefetchSize) {
		for i := range chunk {
			at := &places[i]
			at.p, at.s, at.tag = e.locateKey(chunk[i].Bucket, chunk[i].Hash)
			store.PrefetchLines(unsafe.Pointer(at.p), 2)
			store.PrefetchLines(unsafe.Pointer(at.s), 2)
		}
		for _, at := range places[:len(chunk)] {
			at.s.mu.Lock()
			if t := at.p.tableFor(at.tag); t != nil {
				store.PrefetchLine(unsafe.Pointer(&at.s.tableEntries(t)[t.homeIndex(at.tag)]))
			}
			at.s.mu.Unlock()
		}
		for _, at := range places[:len(chunk)] {
			at.s.mu.Lock()
			if m := at.s.likelyRecord(at.p, at.tag); len(m) > 0 {
				store.PrefetchLines(unsafe.Pointer(&m[0]), store.RecordCacheLines)
			}
			at.s.mu.Unlock()
		}
	}
}

// likelyRecord returns the memory of the first record with a tag, if its entry is within a cache
// line of the tag's home index.
func (s *shard) likelyRecord(p *partition, tag uint32) []byte {
	t := p.tableFor(tag)
	if t == nil {
		return nil
	}
	es := s.tableEntries(t)
	for _, e := range es[t.homeIndex(tag):min(t.homeIndex(tag)+store.CacheLineSize/8, len(es))] {
		switch {
		case e == 0:
			return nil
		case e.tag() == tag && e.isIntact():
			return s.memoryAt(e.loc())
		}
	}
	return nil
}

// IsDeviceBound implements store.Engine.
func (e *Engine) IsDeviceBound() bool { return false }
