package certs

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
)

// The ports of a process that serves, by the flags that have their addresses.
const (
	PortClients = "listen"
	PortHTTP    = "http"
	PortPeers   = "peer"
)

// Settings are the TLS settings of a server.
type Settings struct {
	Files
	// RequireClientCert requires a client certificate issued by Files.CA. Otherwise it is optional.
	RequireClientCert bool
	// PlaintextPorts names the ports that take connections without TLS, too.
	PlaintextPorts []string
}

// Validate says what is wrong with s; each part begins with a setting's name. Ports are those
// that the process has.
func (s *Settings) Validate(ports ...string) error {
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(s.Cert == "" && s.Key != "", "tls-key: requires --tls-cert")
	bad(s.Cert == "" && s.CA != "", "tls-ca: requires --tls-cert")
	bad(s.CA == "" && s.RequireClientCert, "tls-client-cert: requires --tls-ca, the CA of the client certificates")
	bad(s.RequireClientCert && (s.AllowsPlaintext(PortClients) || s.AllowsPlaintext(PortHTTP)),
		"tls-client-cert: clients without TLS would bypass it: remove %s and %s from --tls-optional; for a gateway, pass --tls-optional=", PortClients, PortHTTP)
	for _, port := range s.PlaintextPorts {
		bad(!slices.Contains(ports, port), "tls-optional: %q must be one of %s", port, strings.Join(ports, ", "))
	}
	return errors.Join(errs...)
}

// AllowsPlaintext reports whether a port takes connections without TLS, too.
func (s *Settings) AllowsPlaintext(port string) bool { return slices.Contains(s.PlaintextPorts, port) }

// WrapListener has the connections of one of this process's ports encrypted, as the settings want it.
// Most is how many the port may have.
func (s *Store) WrapListener(l net.Listener, port string, most int) net.Listener {
	if s == nil {
		return l
	}
	return NewListener(l, ListenerConfig{TLS: s.ServerConfig(s.settings.RequireClientCert), Optional: s.settings.AllowsPlaintext(port), MaxHandshakes: most, PortName: port, Log: s.log})
}

// HasCA reports whether nodes can know each other by certificates.
func (s *Store) HasCA() bool { return s != nil && s.settings.CA != "" }
