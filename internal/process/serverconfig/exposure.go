package serverconfig

import (
	"net"
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
	"unkai/internal/security/auth"
)

// CheckExposure returns a finding if anonymous clients on other hosts reach the keys, although no setting allows that.
// ports are the process's ports that serve keys; a disabled one is nil.
//
// COMPAT(0.8.0): only an unfinished upgrade has this state. The finding prevents 'unkai upgrade finish', which would
// cut those clients off.
func (s *Shared) CheckExposure(a *auth.Authenticator, ports ...net.Listener) []api.Finding {
	isOpen := a.ServesAnonymousHosts() && !s.TrustedNetwork && !s.TLS.RequireClientCert
	i := slices.IndexFunc(ports, IsRemotePort)
	if !isOpen || i < 0 {
		return nil
	}
	const fact = "clients on other hosts need no login at %s, until the upgrade is finished"
	return []api.Finding{finding.NetworkOpen.New(fact, ports[i].Addr())}
}

// IsRemotePort reports whether other hosts can reach a listener, which may be nil.
func IsRemotePort(l net.Listener) bool { return l != nil && auth.IsRemote(l.Addr().String()) }
