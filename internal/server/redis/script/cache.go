package script

import (
	"container/list"
	"sync"
)

// cache holds compiled scripts up to a total size, and evicts the least recently used. Its key is the SHA-1
// of the source, by which EVALSHA names a script. EVAL finds it by the source, which is faster than a SHA-1.
type cache struct {
	capacity int

	mu       sync.Mutex
	size     int
	bySHA    map[string]*list.Element
	bySource map[string]*list.Element
	recent   list.List // Of *cacheEntry, most recently used first
}

type cacheEntry struct {
	sha            string
	source         []byte
	run            Script
	ignoresReplies bool // The script's commands and result do not depend on the replies to its commands
	usesFirstKey   bool // Its first command is known to use KEYS[1]
	size           int
}

func newCache(capacity int) *cache {
	return &cache{
		capacity: capacity,
		bySHA:    map[string]*list.Element{},
		bySource: map[string]*list.Element{},
	}
}

func (c *cache) findBySHA(sha string) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.use(c.bySHA[sha])
}

func (c *cache) findBySource(source []byte) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.use(c.bySource[string(source)])
}

// use marks an element as recently used, and returns its entry. Both may be nil. The caller holds c.mu.
func (c *cache) use(element *list.Element) *cacheEntry {
	if element == nil {
		return nil
	}
	c.recent.MoveToFront(element)
	return element.Value.(*cacheEntry)
}

func (c *cache) getSource(sha string) (source []byte, ignoresReplies, usesFirstKey bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if element := c.bySHA[sha]; element != nil {
		entry := element.Value.(*cacheEntry)
		return entry.source, entry.ignoresReplies, entry.usesFirstKey
	}
	return nil, false, false
}

func (c *cache) add(entry *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySHA[entry.sha] != nil {
		return
	}
	element := c.recent.PushFront(entry)
	c.bySHA[entry.sha] = element
	c.bySource[string(entry.source)] = element
	c.size += entry.size
	for c.size > c.capacity {
		oldest := c.recent.Remove(c.recent.Back()).(*cacheEntry)
		delete(c.bySHA, oldest.sha)
		delete(c.bySource, string(oldest.source))
		c.size -= oldest.size
	}
}

func (c *cache) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.bySHA)
	clear(c.bySource)
	c.recent.Init()
	c.size = 0
}
