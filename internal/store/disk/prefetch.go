package disk

import (
	"unsafe"

	"unkai/internal/store"
)

// Prefetch implements store.Prefetcher: first for the places in the index of the record cache,
// then, when those are there, for the records. It finds nothing out: Get looks once more.
func (e *Engine) Prefetch(keys []store.Location) {
	for _, k := range keys {
		mixed := mix(k.Bucket, k.Hash)
		s := &e.shards[shardOf(mixed)]
		store.PrefetchLines(unsafe.Pointer(s), int(unsafe.Offsetof(s.pend)/store.CacheLineSize)+1)
		store.PrefetchLine(unsafe.Pointer(&e.indexes[shardOf(mixed)][uint32(mixed)&uint32(len(e.indexes[0])-1)]))
	}
	for _, k := range keys {
		mixed := mix(k.Bucket, k.Hash)
		s := &e.shards[shardOf(mixed)]
		s.mu.Lock()
		if b := s.cache.candidate(uint32(mixed)); len(b) > 0 {
			store.PrefetchLines(unsafe.Pointer(&b[0]), store.RecordCacheLines)
		}
		s.mu.Unlock()
	}
}

// candidate is the ring from the first entry with a tag on, if that is near where the search for
// it begins.
func (c *cache) candidate(tag uint32) []byte {
	if len(c.index) == 0 {
		return nil
	}
	home := int(tag & uint32(len(c.index)-1))
	for i, v := range c.index[home:min(home+store.CacheLineSize/8, len(c.index))] {
		switch {
		case v == 0:
			return nil
		case uint32(v>>32) == tag:
			return c.at(home + i)
		}
	}
	return nil
}
