package cli

import (
	"fmt"
	"net"
	"net/netip"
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
