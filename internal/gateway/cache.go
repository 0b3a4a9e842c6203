package gateway

// IsEvictable implements frontend.CacheChecker.
func (gw *Gateway) IsEvictable(key []byte) bool {
	return gw.watcher.Topology().IsEvictable(append([]byte(gw.cfg.Prefix), key...))
}
