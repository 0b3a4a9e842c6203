package membership

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
)

// This file finds a host name for a node, which commands show and accept in place of its ID or IP address. The
// name comes from the node's entry in the address book (addresses.go), or from a --join name that resolves to
// it.

// seedAddresses holds the addresses of each --join host name that identifies a single machine. The
// zero value is empty.
type seedAddresses struct {
	mu     sync.Mutex
	byName map[string][]string
}

// record stores the result of resolving name. A failed lookup keeps the earlier result, because
// some DNS servers drop the name of a node that is down.
// resolveSeed calls it each time that discovery resolves a --join name.
func (s *seedAddresses) record(name string, addrs []string) {
	if len(addrs) == 0 || !hasHostName(name) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !isSingleMachine(addrs) {
		delete(s.byName, name)
		return
	}
	if s.byName == nil {
		s.byName = map[string][]string{}
	}
	s.byName[name] = addrs
}

func (s *seedAddresses) lookup(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byName[name]
}

// findName returns the first of names that resolves to addr, or "".
func (s *seedAddresses) findName(names []string, addr string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		if slices.Contains(s.byName[name], addr) {
			return name
		}
	}
	return ""
}

// isSingleMachine reports whether addrs holds at most one IPv4 and one IPv6 address. The name of a
// service that covers several nodes has more.
func isSingleMachine(addrs []string) bool {
	ipv6 := sliceutil.Count(addrs, func(addr string) bool { return strings.HasPrefix(addr, "[") })
	return ipv6 <= 1 && len(addrs)-ipv6 <= 1
}

// hasHostName reports whether addr is HOST:PORT with a host name other than localhost.
func hasHostName(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	_, notIP := netip.ParseAddr(host)
	return err == nil && notIP != nil && host != "" && host != "localhost"
}

// HostName returns a node's configured host name and peer port, or "" if it has none. The name in
// the node's own --peer takes precedence over a name in this node's --join.
func (l *locator) HostName(id kv.NodeID) string {
	a := l.book.Lookup(id)[id.String()]
	if a.HostPort != "" {
		return a.HostPort
	}
	return l.seedAddrs.findName(l.cfg.Join, a.Peer)
}
