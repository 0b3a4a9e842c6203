package adminclient

import (
	"net"
	"net/netip"
	"slices"
	"strconv"

	"unkai/internal/api"
	"unkai/internal/connect/netclient"
)

// IsLoopback reports whether only this machine can connect to an address.
func IsLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && netclient.IsLoopbackHost(host)
}

// Addresses returns first, followed by the distinct HTTP addresses of the live nodes. A command uses them
// to reach another node when the one that the operator named fails (see Failover).
func Addresses(first string, all []api.Node) []string {
	addresses := []string{first}
	for i := range all {
		addr := NodeAddress(&all[i])
		isRemoteLoopback := IsLoopback(addr) && !IsLoopback(first) // It would lead to this machine instead
		if !all[i].Alive || addr == "" || isRemoteLoopback || slices.Contains(addresses, addr) {
			continue
		}
		addresses = append(addresses, addr)
	}
	return addresses
}

// NodeAddress returns a node's HTTP address, or "" if it has none. It replaces a wildcard host
// with the host of the peer address.
func NodeAddress(m *api.Node) string {
	if m.HTTP == "off" {
		return ""
	}
	at, err := netip.ParseAddrPort(m.HTTP)
	if err != nil || !at.Addr().IsUnspecified() {
		return m.HTTP
	}
	host, _, err := net.SplitHostPort(m.Peer)
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(int(at.Port())))
}
