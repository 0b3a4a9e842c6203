package auth

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// A process trusts its own host, which it recognizes by a loopback address or a Unix socket. It trusts other hosts
// only with Config.TrustedNetwork. An open cluster, which is one that does not require authentication, serves anonymous
// clients only on trusted hosts. A request that a proxy has forwarded may come from any host, so it counts as remote.

// ErrUntrustedHost is why an open cluster rejects an anonymous client.
var ErrUntrustedHost = errors.New("clients on other hosts must log in: run 'unkai user add' on a node's host, " +
	"or start this server with --trusted-network")

// errForwarded replaces ErrUntrustedHost for a request that a proxy has forwarded.
var errForwarded = fmt.Errorf("a proxy has forwarded this request, and %w", ErrUntrustedHost)

// proxyHeaders are the request headers that only a proxy adds, apart from those that start with X-Forwarded.
var proxyHeaders = []string{
	"Forwarded", "Via", "X-Real-Ip", "X-Client-Ip", "True-Client-Ip", "Cf-Connecting-Ip", "X-Envoy-External-Address",
}

// isForwarded ignores the headers' values, because the proxy's client may have chosen them.
func isForwarded(header http.Header) bool {
	for name := range header {
		if strings.HasPrefix(name, "X-Forwarded") || slices.Contains(proxyHeaders, name) {
			return true
		}
	}
	return false
}

// IsRemote reports whether IP:PORT is the address of another host, or a listen address that other hosts can reach.
func IsRemote(address string) bool {
	at, err := netip.ParseAddrPort(address)
	return err == nil && !at.Addr().IsLoopback()
}

// ServesAnonymousHosts reports whether a client, node or gateway on another host needs no credentials.
func (a *Authenticator) ServesAnonymousHosts() bool {
	top := a.cfg.Topology()
	return top != nil && !a.requiresAuth(top) && a.TrustsNetwork()
}

// Distrusts reports whether a client is on another host, and the network is not trusted.
func (a *Authenticator) Distrusts(client net.Addr) bool {
	at, isTCP := client.(*net.TCPAddr)
	return isTCP && !at.IP.IsLoopback() && !a.TrustsNetwork()
}

// TrustsNetwork reports whether the process treats other hosts like its own.
func (a *Authenticator) TrustsNetwork() bool { return a.cfg.TrustedNetwork }

// RequiresLoginFrom reports whether a client at an address must authenticate.
func (a *Authenticator) RequiresLoginFrom(client net.Addr) bool {
	if a.cfg.DefaultUser != "" && !IsRemote(client.String()) {
		return !a.IsUser(a.cfg.DefaultUser)
	}
	top := a.cfg.Topology()
	return top != nil && (a.requiresAuth(top) || a.Distrusts(client))
}

// ErrNoDefaultUser is why a client needs a login although the process has Config.DefaultUser.
var ErrNoDefaultUser = errors.New("the user in --default-user does not exist")

// LoginReason returns why an anonymous client needs a login, or nil if the cluster requires one from every client.
// The error is ErrUntrustedHost or ErrNoDefaultUser.
func (c *Client) LoginReason() error {
	switch {
	case !c.NeedsLogin() || c.name != "":
		return nil
	case c.defaultUser != "":
		return fmt.Errorf("%w: run 'unkai user add %s'", ErrNoDefaultUser, c.defaultUser)
	case c.auth.requiresAuth(c.top):
		return nil
	}
	return c.distrust
}
