package memcache

import "unkai"

// CacheChecker is a Handler that knows which keys belong to a cache namespace. For those keys, a set
// whose value is too large removes the old value, as in memcached.
type CacheChecker interface {
	IsEvictable(key []byte) bool
}

func (s *Server) isEvictable(key []byte) bool {
	checker, ok := s.cfg.Handler.(CacheChecker)
	return ok && checker.IsEvictable(key)
}

// removeOldValue makes the last request, a rejected set with a fixed reply, first delete key if it
// belongs to a cache namespace.
func (c *conn) removeOldValue(key []byte) {
	if c.s.isEvictable(key) {
		op := c.addOp(key)
		op.Kind, op.Evict = unkai.Delete, true
	}
}

// RemoveOldValue deletes key after a set was rejected with ErrTooLarge, if the key belongs to a cache
// namespace. The client gets the error of its set even if the delete fails.
func (sess *Session) RemoveOldValue(key []byte) {
	if sess.s.isEvictable(key) {
		sess.Do(&unkai.Op{Kind: unkai.Delete, Key: key, Evict: true})
	}
}
