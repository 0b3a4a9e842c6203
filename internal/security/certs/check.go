package certs

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/base/setting"
)

// CheckNodeCertificate returns an error if a node with the same CAs would reject the certificate.
// Nodes authenticate each other with mutual TLS. The check verifies this process's own chain against --tls-ca.
// It rejects a gateway's names. It accepts any extended key usage, as the handshake between nodes
// does (PeerConfig). node.Check calls it to validate a configuration without starting the node.
func (s *Store) CheckNodeCertificate() error {
	current := s.current.Load()
	if err := current.verifyChain(current.chain, x509.ExtKeyUsageAny); err != nil {
		return setting.Errorf("tls-cert", "nodes that trust %s would reject %s: %w",
			s.settings.CA, s.settings.Cert, err)
	}
	isNodeName := func(name string) bool {
		name = strings.ToLower(name)
		return name != localhost && !strings.HasPrefix(name, gatewayNamePrefix)
	}
	if leaf := current.cert.Leaf; !slices.ContainsFunc(leaf.DNSNames, isNodeName) {
		const text = "%s is for %s, which is a gateway: use a node's certificate"
		return setting.Errorf("tls-cert", text, s.settings.Cert, SubjectNames(leaf))
	}
	return nil
}

// CheckFiles returns an error if a restart could not use the files as they are now. s may be nil.
// CheckHost explains the arguments.
func (s *Store) CheckFiles(host string, otherHosts []string) error {
	if s == nil {
		return nil
	}
	b, err := s.settings.load()
	if err != nil {
		return err
	}
	if b.hasExpired() {
		return fmt.Errorf("%s %w", b.describeFirstToExpire(), expiredError(b.firstToExpire))
	}
	return s.checkHost(b, host, otherHosts)
}

// CheckHost detects that a node has been given another node's certificate. It returns an error if the current
// certificate is valid for one of otherHosts, but not for this node's host. Nodes may also share a certificate
// that names none of their hosts, so the check applies only if the process started with one that named host.
// s may be nil.
func (s *Store) CheckHost(host string, otherHosts []string) error {
	if s == nil {
		return nil
	}
	return s.checkHost(s.current.Load(), host, otherHosts)
}

func (s *Store) checkHost(b *bundle, host string, otherHosts []string) error {
	leaf := b.cert.Leaf
	if s.firstLeaf.VerifyHostname(host) != nil || leaf.VerifyHostname(host) == nil {
		return nil
	}
	for _, other := range otherHosts {
		if leaf.VerifyHostname(other) == nil {
			return fmt.Errorf("%s is for %s, not for %s", s.settings.Cert, other, host)
		}
	}
	return nil
}
