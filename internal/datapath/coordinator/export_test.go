package coordinator

// EvictCachedKeys empties the cache of recent changes, as changes to many other keys would.
func (c *Coordinator) EvictCachedKeys() {
	for i := range c.stripes {
		s := &c.stripes[i]
		s.Lock()
		s.ownedKeys = nil
		s.Unlock()
	}
}
