package certs

import (
	"errors"
	"net"
	"slices"
	"strings"

	"unkai/internal/base/setting"
)

// The ports of a server, named after their address flags.
const (
	PortClients = "listen"
	PortHTTP    = "http"
	PortPeers   = "peer"
	PortMetrics = "metrics"
)

// Settings are the TLS settings of a server.
type Settings struct {
	Files
	// RequireClientCert requires a client certificate issued by Files.CA. Otherwise it is optional.
	RequireClientCert bool
	// PlaintextPorts names the ports that also accept connections without TLS.
	PlaintextPorts []string
	// RequiresTLS, if set, makes an exception to PlaintextPorts for a client's address.
	RequiresTLS func(client net.Addr) bool
	// Reload, if not nil, delivers requests to reload the files before the next poll.
	Reload <-chan struct{}
}

// Validate returns a setting.Error for each invalid setting.
// ports lists the ports that the process has.
func (s *Settings) Validate(ports ...string) error {
	var errs setting.Errors
	errs.AddIf(s.Cert == "" && s.Key != "", "tls-key", "requires --tls-cert")
	errs.AddIf(s.Cert == "" && s.CA != "", "tls-ca", "requires --tls-cert")
	errs.AddIf(s.CA == "" && s.RequireClientCert, "tls-client-cert",
		"requires --tls-ca, the CA of the client certificates")
	errs.AddIf(s.RequireClientCert && (s.AllowsPlaintext(PortClients) || s.AllowsPlaintext(PortHTTP)),
		"tls-client-cert", "clients without TLS would bypass it: remove %s and %s from --tls-optional; for a gateway, pass --tls-optional=",
		PortClients, PortHTTP)
	for _, port := range s.PlaintextPorts {
		errs.AddIf(!slices.Contains(ports, port), "tls-optional", "%q must be one of %s",
			port, strings.Join(ports, ", "))
	}
	return errors.Join(errs...)
}

// AllowsPlaintext reports whether a port also accepts connections without TLS.
func (s *Settings) AllowsPlaintext(port string) bool { return slices.Contains(s.PlaintextPorts, port) }

// WrapListener adds TLS to one of the process's ports, according to the settings. A nil Store
// returns l unchanged.
func (s *Store) WrapListener(l net.Listener, port string, maxHandshakes int) net.Listener {
	if s == nil {
		return l
	}
	cfg := ListenerConfig{
		TLS:           s.ServerConfig(s.settings.RequireClientCert),
		Optional:      s.settings.AllowsPlaintext(port),
		RequiresTLS:   s.settings.RequiresTLS,
		MaxHandshakes: maxHandshakes,
		PortName:      port,
		Log:           s.log,
	}
	if port == PortMetrics { // Health probes have no client certificate, and may not support TLS.
		cfg.TLS, cfg.Optional, cfg.RequiresTLS = s.ServerConfig(false), true, nil
	}
	return NewListener(l, cfg)
}

// HasCA reports whether a CA is configured, which nodes need to authenticate by certificate.
func (s *Store) HasCA() bool { return s != nil && s.settings.CA != "" }
