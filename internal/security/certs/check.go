package certs

import (
	"crypto/x509"

	"unkai/internal/base/setting"
)

// CheckNodeCertificate returns an error if a node with the same CAs would reject the certificate.
// Nodes authenticate each other with mutual TLS. The check verifies this process's own chain against --tls-ca.
// It does not check the certificate's names. It accepts any extended key usage, as the handshake between nodes
// does (PeerConfig). node.Check calls it to validate a configuration without starting the node.
func (s *Store) CheckNodeCertificate() error {
	current := s.current.Load()
	if err := current.verifyOwnCert(current.cert, x509.ExtKeyUsageAny); err != nil {
		return setting.Errorf("tls-cert", "nodes that trust %s would reject %s: %w", s.settings.CA, s.settings.Cert, err)
	}
	return nil
}
