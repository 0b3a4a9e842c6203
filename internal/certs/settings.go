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
	Clients = "listen"
	HTTP    = "http"
	Peers   = "peer"
)

// Settings are the TLS settings of a server.
type Settings struct {
	Files
	// ClientCert requires a client certificate issued by Files.CA. Otherwise it is optional.
	ClientCert bool
	// Plain names the ports that take connections without TLS, too.
	Plain []string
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
	bad(s.CA == "" && s.ClientCert, "tls-client-cert: requires --tls-ca, the CA of the client certificates")
	bad(s.ClientCert && (s.TakesPlain(Clients) || s.TakesPlain(HTTP)),
		"tls-client-cert: clients without TLS would bypass it: remove %s and %s from --tls-optional; for a gateway, pass --tls-optional=", Clients, HTTP)
	for _, port := range s.Plain {
		bad(!slices.Contains(ports, port), "tls-optional: %q must be one of %s", port, strings.Join(ports, ", "))
	}
	return errors.Join(errs...)
}

// TakesPlain reports whether a port takes connections without TLS, too.
func (s *Settings) TakesPlain(port string) bool { return slices.Contains(s.Plain, port) }

// Listen has the connections of one of this process's ports encrypted, as the settings want it.
// Most is how many the port may have.
func (s *Store) Listen(l net.Listener, port string, most int) net.Listener {
	if s == nil {
		return l
	}
	return Listen(l, ListenerConfig{TLS: s.Server(s.settings.ClientCert), Optional: s.settings.TakesPlain(port), Most: most, Port: port, Log: s.log})
}

// HasAuthority reports whether nodes can know each other by certificates.
func (s *Store) HasAuthority() bool { return s != nil && s.settings.CA != "" }
