package cli

import (
	"log/slog"
	"net"
	"net/netip"

	"unkai/internal/certs"
)

// loopback reports whether only this machine can connect to an address.
func loopback(address string) bool {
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

// reachable is how somebody on this machine connects to a listener: one on
// every address is also on loopback.
func reachable(a net.Addr) (host, port string) {
	host, port, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String(), ""
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return host, port
}

// greet says how to connect: to a person with lines to copy, to a log with one
// entry.
func (o *outside) greet(n running, by *certs.Settings, person bool, log *slog.Logger) {
	host, port := reachable(n.ClientAddr())
	to, secure := tryTLS(by, host, port)
	if n.ClientAddr().Network() == "unix" {
		to = "nc -U " + n.ClientAddr().String()
	}
	try := `printf 'set k 0 0 5\r\nhello\r\nget k\r\nquit\r\n' | ` + to
	if !person {
		log.Info("ready for memcached clients", "listen", n.ClientAddr().String(), "try", try)
		return
	}
	o.complain("\n  Connect with any memcached client, or try\n    %s\n", try)
	if n.HTTPAddr() != nil {
		host, port := reachable(n.HTTPAddr())
		o.complain("  Check its health with\n    unkai status --http %s%s\n", net.JoinHostPort(host, port), secure)
	}
	o.complain("  Stop with Ctrl-C\n\n")
}
