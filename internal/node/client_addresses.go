package node

import (
	"cmp"
	"net"

	"unkai/internal/api"
)

// clientAddresses returns the addresses that this node reports for its client ports. That of a disabled
// port is "".
func (s *servers) clientAddresses() api.ClientAddresses {
	return api.ClientAddresses{
		Memcached: s.advertiseAddress(s.cfg.Listen, s.Memcached),
		Redis:     cmp.Or(s.cfg.Sentinel.AdvertiseRedis, s.advertiseAddress(s.cfg.Redis.Listen, s.Redis)),
		Sentinel:  cmp.Or(s.cfg.Sentinel.AdvertiseSentinel, s.advertiseAddress(s.cfg.Sentinel.Listen, s.sentinel)),
	}
}

// advertiseAddress returns the address at which clients reach a listener. A wildcard takes the host of the
// peer port. If that is a loopback address, all nodes share one machine, and the host stays empty.
func (s *servers) advertiseAddress(configured string, l net.Listener) string {
	if l == nil {
		return ""
	}
	host, _, _ := net.SplitHostPort(configured) // All three addresses are valid
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(cmp.Or(s.peerHostname(), s.peerAddress()))
		if ip := net.ParseIP(host); ip.IsLoopback() || ip.IsUnspecified() {
			host = ""
		}
	}
	return net.JoinHostPort(host, port)
}
