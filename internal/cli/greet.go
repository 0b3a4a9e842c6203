package cli

import (
	"log/slog"
	"net"
	"net/netip"

	"unkai/internal/certs"
)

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

// printConnectHelp shows how to connect: as commands to copy if the log is text, otherwise as one
// log entry.
func (o *app) printConnectHelp(n server, tlsSettings *certs.Settings, isText bool, log *slog.Logger) {
	host, port := localHostPort(n.ClientAddr())
	to, secure := connectCommand(tlsSettings, host, port)
	if n.ClientAddr().Network() == "unix" {
		to = "nc -U " + n.ClientAddr().String()
	}
	try := `printf 'set k 0 0 5\r\nhello\r\nget k\r\nquit\r\n' | ` + to
	if !isText {
		log.Info("ready for memcached clients", "listen", n.ClientAddr().String(), "try", try)
		return
	}
	o.printErr("\n  Connect with any memcached client, or try\n    %s\n", try)
	if n.HTTPAddr() != nil {
		host, port := localHostPort(n.HTTPAddr())
		o.printErr("  Check its health with\n    unkai status --http %s%s\n", net.JoinHostPort(host, port), secure)
	}
	o.printErr("  Stop with Ctrl-C\n\n")
}
