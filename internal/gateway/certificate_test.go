package gateway

import (
	"log/slog"
	"net"
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
	"unkai/internal/server/listen"
	"unkai/internal/test/testenv"
)

// addressedListener only has an address.
type addressedListener struct {
	listen.PausableListener
	ip string
}

func (l addressedListener) Addr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(l.ip), Port: 11211} }

func TestExpiredCertificateExcludesClientsOnOtherHosts(t *testing.T) {
	settings := certs.Settings{PlaintextPorts: []string{certs.PortClients, certs.PortHTTP}}
	settings.Cert, settings.Key = testenv.WriteExpiredCertificate(t)
	store, err := certs.Open(settings, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for _, c := range []struct {
		ip                                string
		plaintextIsLocal, isTrusted, want bool
	}{
		{"0.0.0.0", true, false, true},
		{"127.0.0.1", true, false, false},
		{"0.0.0.0", false, false, false},
		{"0.0.0.0", true, true, false},
	} {
		gw := new(Gateway)
		gw.ports.Certs, gw.ports.Memcached = store, addressedListener{ip: c.ip}
		gw.cfg.PlaintextIsLocal = c.plaintextIsLocal
		gw.ports.Auth = auth.New(auth.Config{
			Topology: func() *topology.Topology { return &top }, TrustedNetwork: c.isTrusted,
		})
		if got := gw.certificateStatus().ExcludesClients; got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
