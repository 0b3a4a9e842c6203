// Package certtest writes certificates that expire at a chosen time.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"testing"
	"time"
)

// CA is a certificate authority. All of its own certificates have the same name and key.
type CA struct {
	t   testing.TB
	key *ecdsa.PrivateKey
}

// NewCA returns a CA with a new key.
func NewCA(t testing.TB) *CA { return &CA{t, newKey(t)} }

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func newCATemplate() *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: "test-ca"}, IsCA: true, BasicConstraintsValid: true}
}

// WriteRoot writes a certificate of the CA itself.
func (ca *CA) WriteRoot(path string, validFor time.Duration) {
	ca.t.Helper()
	ca.writeFile(path, ca.sign(newCATemplate(), ca.key, validFor))
}

// WriteLeaf writes a certificate for a DNS name, followed by its key.
func (ca *CA) WriteLeaf(path, name string, validFor time.Duration) {
	ca.t.Helper()
	key := newKey(ca.t)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		ca.t.Fatal(err)
	}
	text := ca.sign(&x509.Certificate{DNSNames: []string{name}}, key, validFor)
	ca.writeFile(path, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...))
}

func (ca *CA) sign(template *x509.Certificate, key *ecdsa.PrivateKey, validFor time.Duration) []byte {
	ca.t.Helper()
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(validFor)
	der, err := x509.CreateCertificate(rand.Reader, template, newCATemplate(), key.Public(), ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// writeFile replaces the file atomically, because a running node polls it.
func (ca *CA) writeFile(path string, text []byte) {
	ca.t.Helper()
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		ca.t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		ca.t.Fatal(err)
	}
}
