package certs

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
)

// ExpectName makes a client require a name in the server's certificate, in place of the host that it dials.
//
// In a certificate without a subjectAltName, the common name may match too. Redis's own script creates such
// certificates, and the operator of a server that is about to be replaced should not have to reissue them.
func ExpectName(cfg *tls.Config, name string) {
	cfg.ServerName = name
	cfg.InsecureSkipVerify = true // VerifyConnection replaces the usual check, which ignores the common name
	cfg.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0] // A client's handshake fails without one
		opts := x509.VerifyOptions{DNSName: name, Roots: cfg.RootCAs, Intermediates: x509.NewCertPool()}
		for _, cert := range state.PeerCertificates[1:] {
			opts.Intermediates.AddCert(cert)
		}
		if hasOnlyCommonName(leaf) && strings.EqualFold(leaf.Subject.CommonName, name) {
			opts.DNSName = ""
		}
		_, err := leaf.Verify(opts)
		return err
	}
}

func hasOnlyCommonName(c *x509.Certificate) bool {
	return len(c.DNSNames)+len(c.IPAddresses)+len(c.URIs)+len(c.EmailAddresses) == 0
}
