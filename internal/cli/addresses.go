package cli

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"unkai/internal/api"
)

// checkAddresses returns a usage error for the setting name unless every address is HOST:PORT.
func checkAddresses(name, example string, addresses ...string) error {
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return usageError{fmt.Errorf("%s: %q is not HOST:PORT, as in %s", name, address, example)}
		}
	}
	return nil
}

// isLoopback reports whether only this machine can connect to an address.
func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// localHostPort returns the address at which a local client reaches a listener. It maps a wildcard
// address to loopback.
func localHostPort(a net.Addr) (host, port string) {
	host, port, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String(), ""
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return host, port
}

// adminAddresses returns first, followed by the distinct HTTP addresses of the live nodes.
func adminAddresses(first string, all []api.Node) []string {
	addresses := []string{first}
	for i := range all {
		addr := adminAddress(&all[i])
		if !all[i].Alive || addr == "" || slices.Contains(addresses, addr) || isLoopback(addr) && !isLoopback(first) { // Loopback on another machine
			continue
		}
		addresses = append(addresses, addr)
	}
	return addresses
}

// adminAddress returns a node's HTTP address, or "" if it has none. It replaces a wildcard host
// with the host of the peer address.
func adminAddress(m *api.Node) string {
	if m.HTTP == off {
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
