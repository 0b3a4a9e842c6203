package memory

import (
	"unsafe"

	"unkai/internal/store"
)

// prefetchBatch is roughly the number of cache misses that a CPU can have outstanding.
const prefetchBatch = 16

// Prefetch implements store.Prefetcher. It loads the locks, then the hash table entries, and then
// the records into the CPU cache. Get repeats the lookup. This saves about 9% of a node's CPU time
// per get, with pipelines of 16 over 300,000 keys.
func (e *Engine) Prefetch(keys []store.Location) {
	for len(keys) > 0 {
		n := min(len(keys), prefetchBatch)
		for _, k := range keys[:n] {
			p, s, _ := e.locateKey(k.Bucket, k.Hash)
			store.PrefetchLine(unsafe.Pointer(p))
			store.PrefetchLines(unsafe.Pointer(s), 2)
		}
		for _, k := range keys[:n] {
			p, s, tag := e.locateKey(k.Bucket, k.Hash)
			s.mu.Lock()
			if t := p.tableFor(tag); t != nil {
				store.PrefetchLine(unsafe.Pointer(&s.tableEntries(t)[t.homeIndex(tag)]))
			}
			s.mu.Unlock()
		}
		for _, k := range keys[:n] {
			p, s, tag := e.locateKey(k.Bucket, k.Hash)
			s.mu.Lock()
			if m := s.likelyRecord(p, tag); len(m) > 0 {
				store.PrefetchLines(unsafe.Pointer(&m[0]), store.RecordCacheLines)
			}
			s.mu.Unlock()
		}
		keys = keys[n:]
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
