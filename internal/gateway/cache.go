package gateway

// IsEvictable implements frontend.CacheChecker.
// It reports whether a client's key belongs to a cache namespace.
func (gw *Gateway) IsEvictable(key []byte) bool {
	return gw.watcher.Topology().IsEvictable(append([]byte(gw.cfg.Prefix), key...))
}
