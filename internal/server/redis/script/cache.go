package script

import (
	"container/list"
	"sync"
)

// cache holds compiled scripts up to a total size, and evicts the least recently used. Its key is the SHA-1
// of the source, by which EVALSHA names a script.
type cache struct {
	capacity int

	mu     sync.Mutex
	size   int
	bySHA  map[string]*list.Element
	recent list.List // Of *cacheEntry, most recently used first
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
	}
}

func (c *cache) get(sha []byte) Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	element := c.bySHA[string(sha)]
	if element == nil {
		return nil
	}
	c.recent.MoveToFront(element)
	return element.Value.(*cacheEntry).run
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
	c.bySHA[entry.sha] = c.recent.PushFront(entry)
	c.size += entry.size
	for c.size > c.capacity {
		oldest := c.recent.Remove(c.recent.Back()).(*cacheEntry)
		delete(c.bySHA, oldest.sha)
		c.size -= oldest.size
	}
}

func (c *cache) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.bySHA)
	c.recent.Init()
	c.size = 0
}
