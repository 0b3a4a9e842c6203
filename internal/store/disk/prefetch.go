package disk

import (
	"unsafe"

	"unkai/internal/store"
)

// Prefetch implements store.Engine. A device-bound store loads the records into the record
// cache. Otherwise it loads cached records into the CPU cache: their index slots in a first pass, and
// the records in a second. Get still does its own lookup. The CPU prefetch saves about 15% of a
// node's CPU time per get, with pipelines of 16 over 300,000 keys.
func (e *Engine) Prefetch(keys []store.Location) {
	if e.IsDeviceBound() {
		e.loadConcurrently(keys)
		return
	}
	for _, k := range keys {
		mixed := mixHash(k.Bucket, k.Hash)
		s := &e.mem.shards[shardOf(mixed)]
		store.PrefetchLines(unsafe.Pointer(s), int(unsafe.Offsetof(s.buffers)/store.CacheLineSize)+1)
		homeSlot := uint32(mixed) & uint32(len(e.mem.cacheIndexes[0])-1)
		store.PrefetchLine(unsafe.Pointer(&e.mem.cacheIndexes[shardOf(mixed)][homeSlot]))
	}
	for _, k := range keys {
		mixed := mixHash(k.Bucket, k.Hash)
		s := &e.mem.shards[shardOf(mixed)]
		s.mu.Lock()
		if b := s.cache.guessEntry(uint32(mixed)); len(b) > 0 {
			store.PrefetchLines(unsafe.Pointer(&b[0]), store.RecordCacheLines)
		}
		s.mu.Unlock()
	}
}

// guessEntry returns the cache's ring buffer from the entry that probably holds a key, or nil. tag is the low half of
// the key's mixed hash. It selects the home slot, where probing of the index starts, and a used slot has the tag in its
// high half. guessEntry probes only one CPU cache line's worth of slots, and compares no keys.
func (c *cache) guessEntry(tag uint32) []byte {
	if len(c.index) == 0 {
		return nil
	}
	home := int(tag & uint32(len(c.index)-1))
	for i, v := range c.index[home:min(home+store.CacheLineSize/8, len(c.index))] {
		switch {
		case v == 0:
			return nil
		case uint32(v>>32) == tag:
			return c.entryAt(home + i)
		}
	}
	return nil
}
