package gateway

// IsEvictable implements frontend.CacheChecker. It reports whether a client's key belongs to a cache namespace. The
// topology knows only whole keys, so the lookup includes the gateway's --prefix.
func (gw *Gateway) IsEvictable(key []byte) bool {
	return gw.watcher.Topology().IsEvictable(append([]byte(gw.cfg.Prefix), key...))
}
