package gateway

import (
	"unkai/internal/api"
	"unkai/internal/peer"
	"unkai/internal/security/certs"
)

// Check runs the steps of Start that read the settings' files. It binds no port and contacts no node.
// The status is nil if the gateway has no certificate.
func Check(cfg Config) (*api.TLSStatus, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	store, err := certs.Open(cfg.TLS, cfg.Log)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	gw := &Gateway{cfg: cfg}
	gw.ports.Certs = store
	if err := gw.configurePeerTLS(new(peer.Config)); err != nil {
		return nil, err
	}
	return store.Status(), nil
}
