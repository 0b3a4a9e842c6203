package admin

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	"unkai/internal/base/setting"
	"unkai/internal/core/errcode"
)

// checkHost defends against DNS rebinding, in which a web page points its own name at 127.0.0.1
// to read from a local server. It rejects a request with an unknown Host that arrives on a
// loopback address, or on any address if Config.Hosts is set. It also rejects one that could read keys
// from a trusted network without a login, as at a container's published port.
// Health checks are exempt because they reveal no data, and TLS is exempt because the browser has
// checked the name against the certificate.
func (s *Server) checkHost(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		localAddr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		exempt := r.TLS != nil || r.URL.Path == "/healthz" || r.URL.Path == "/readyz"
		onLoopback := ok && isLoopback(localAddr)
		checked := len(s.cfg.Hosts) > 0 || onLoopback || s.revealsKeysToAnyHost(r)
		if checked && !exempt && !isKnownHost(hostName(r.Host), s.hostNames) {
			s.writeError(w, httpError{
				errcode.UnknownHost,
				fmt.Sprintf("unknown host name %q; use an IP address or localhost, or allow the name with --http-hosts",
					r.Host),
			})
			return
		}
		next.ServeHTTP(w, r)
	})
}

// revealsKeysToAnyHost reports whether a request reads keys only because the network is trusted. If the cluster has
// users, the route's handler verifies any credentials.
func (s *Server) revealsKeysToAnyHost(r *http.Request) bool {
	guard := s.cfg.Authenticator
	if guard == nil || !guard.ServesAnonymousHosts() {
		return false
	}
	_, _, hasCredentials := parseCredentials(r)
	mustLogIn := hasCredentials && guard.HasUsers()
	return !mustLogIn && mayRevealKeys(r)
}

// loadHostNames returns the names of this machine and the configured names, in canonical form.
func loadHostNames(configured []string) []string {
	machine, _ := os.Hostname()           // On error, clients must use an address or a configured name.
	hosts, _ := os.ReadFile("/etc/hosts") // Likewise.
	names := localNames(machine, string(hosts))
	for _, name := range configured {
		names = append(names, hostName(name))
	}
	return names
}

// localNames returns the names of this machine: its host name, with and without the domain, and
// the aliases that a hosts file lists for it or for localhost.
func localNames(machine, hostsFile string) []string {
	machine = hostName(machine)
	short, _, _ := strings.Cut(machine, ".")
	own := []string{"localhost", machine, short}
	names := slices.Clone(own)
	for line := range strings.Lines(strings.ToLower(hostsFile)) {
		line, _, _ = strings.Cut(line, "#")
		isOwn := func(f string) bool { return slices.Contains(own, f) }
		if fields := strings.Fields(line); slices.ContainsFunc(fields, isOwn) {
			names = append(names, fields[1:]...)
		}
	}
	return names
}

func isLoopback(a net.Addr) bool {
	addr, err := netip.ParseAddrPort(a.String())
	return err == nil && addr.Addr().Unmap().IsLoopback()
}

// hostName returns the host of HOST or HOST:PORT in canonical form.
func hostName(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(address, "[]"), "."))
}

// isKnownHost reports whether host is safe from DNS rebinding.
func isKnownHost(host string, names []string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || host == "" || strings.HasSuffix(host, ".localhost") || slices.Contains(names, host)
}

func isInvalidInHostName(r rune) bool { return r <= ' ' || r > '~' || r == '/' || r == '*' }

// ValidateHosts validates the setting http-hosts.
func ValidateHosts(names []string) error {
	for _, name := range names {
		if hostName(name) == "" || strings.ContainsFunc(name, isInvalidInHostName) {
			return setting.Errorf("http-hosts",
				"invalid host name %q: give a name such as store.example.com, without a scheme or wildcard",
				name)
		}
	}
	return nil
}
