package memory

import (
	"unsafe"

	"unkai/internal/store"
)

// prefetchAtOnce is how many keys are looked for together: about as many lines as a processor
// waits for at once.
const prefetchAtOnce = 16

// Prefetch implements store.Prefetcher: first for the locks, then for the places in the index, then, when
// those are there, for the records. It finds nothing out: Get looks once more.
func (e *Engine) Prefetch(keys []store.Location) {
	for len(keys) > 0 {
		n := min(len(keys), prefetchAtOnce)
		for _, k := range keys[:n] {
			p, s, _ := e.locate(k.Bucket, k.Hash)
			store.PrefetchLine(unsafe.Pointer(p))
			store.PrefetchLines(unsafe.Pointer(s), 2)
		}
		for _, k := range keys[:n] {
			p, s, tag := e.locate(k.Bucket, k.Hash)
			s.mu.Lock()
			if t := p.table(tag); t != nil {
				store.PrefetchLine(unsafe.Pointer(&s.entries(t)[t.home(tag)]))
			}
			s.mu.Unlock()
		}
		for _, k := range keys[:n] {
			p, s, tag := e.locate(k.Bucket, k.Hash)
			s.mu.Lock()
			if m := s.candidate(p, tag); len(m) > 0 {
				store.PrefetchLines(unsafe.Pointer(&m[0]), store.RecordCacheLines)
			}
			s.mu.Unlock()
		}
		keys = keys[n:]
	}
}

// candidate is the memory of the first record with a tag, if that is near where the search for
// it begins.
func (s *shard) candidate(p *part, tag uint32) []byte {
	t := p.table(tag)
	if t == nil {
		return nil
	}
	es := s.entries(t)
	for _, e := range es[t.home(tag):min(t.home(tag)+store.CacheLineSize/8, len(es))] {
		switch {
		case e == 0:
			return nil
		case e.tag() == tag && e.intact():
			return s.at(e.loc())
		}
	}
	return nil
}
