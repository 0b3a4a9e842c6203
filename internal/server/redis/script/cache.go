package script

import (
	"container/list"
	"sync"

	"unkai/internal/server/redis/compiled"
)

// cache holds compiled scripts up to a total size, and evicts the least recently used. Its key is the SHA-1
// of the source, by which EVALSHA names a script. EVAL finds it by the source, which is faster than a SHA-1.
type cache struct {
	capacity int

	mu       sync.Mutex
	size     int
	bySHA    map[string]*list.Element
	bySource map[string]*list.Element
	recent   list.List // Of *program, most recently used first
}

func newCache(capacity int) *cache {
	return &cache{
		capacity: capacity,
		bySHA:    map[string]*list.Element{},
		bySource: map[string]*list.Element{},
	}
}

func (c *cache) findBySHA(sha string) *compiled.Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.use(c.bySHA[sha])
}

func (c *cache) findBySource(source []byte) *compiled.Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.use(c.bySource[string(source)])
}

// use marks an element as recently used, and returns its script. Both may be nil. The caller holds c.mu.
func (c *cache) use(element *list.Element) *compiled.Script {
	if element == nil {
		return nil
	}
	c.recent.MoveToFront(element)
	return &element.Value.(*program).Script
}

func (c *cache) add(p *program) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySHA[p.SHA] != nil {
		return
	}
	element := c.recent.PushFront(p)
	c.bySHA[p.SHA] = element
	c.bySource[string(p.Source)] = element
	c.size += p.size
	for c.size > c.capacity {
		oldest := c.recent.Remove(c.recent.Back()).(*program)
		delete(c.bySHA, oldest.SHA)
		delete(c.bySource, string(oldest.Source))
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
