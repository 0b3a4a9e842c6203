// Package certs loads and reloads certificates, and builds the TLS configurations of all ports.
package certs

import (
	"crypto"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
)

// Files are the paths of PEM files. Errors refer to them by their flags.
type Files struct {
	// Cert is a certificate with its intermediates; "": none.
	Cert string
	// Key is its private key; "": it is in Cert, too.
	Key string
	// CA has the trusted certificate authorities; "": none.
	CA string
}

// material is what was in the files.
type material struct {
	sum   [sha256.Size]byte // of all of them
	cert  *tls.Certificate  // nil: none
	roots *x509.CertPool    // nil: none
}

// sum returns a digest of the files, to detect changes.
func (f Files) sum() ([sha256.Size]byte, error) {
	all := sha256.New()
	for _, file := range []struct{ flag, path string }{{"tls-cert", f.Cert}, {"tls-key", f.Key}, {"tls-ca", f.CA}} {
		var b []byte
		if file.path != "" {
			var err error
			if b, err = os.ReadFile(file.path); err != nil {
				return [sha256.Size]byte{}, fmt.Errorf("%s: %w", file.flag, err)
			}
		}
		one := sha256.Sum256(b)
		_, _ = all.Write(one[:]) // a hash takes everything
	}
	return [sha256.Size]byte(all.Sum(nil)), nil
}

// load reads all files.
func (f Files) load() (*material, error) {
	if f.Cert == "" && f.Key != "" {
		return nil, errors.New("tls-cert: required with --tls-key")
	}
	m := new(material)
	var err error
	if m.sum, err = f.sum(); err != nil { // first: what changes meanwhile is noticed
		return nil, err
	}
	if f.Cert != "" {
		if m.cert, err = f.pair(); err != nil {
			return nil, err
		}
	}
	if f.CA != "" {
		text, certs, err := read(f.CA)
		if err != nil {
			return nil, fmt.Errorf("tls-ca: %w", err)
		}
		if len(certs) == 0 {
			return nil, fmt.Errorf("tls-ca: %s %w", f.CA, text.lacks("certificate"))
		}
		m.roots = x509.NewCertPool()
		for _, c := range certs {
			m.roots.AddCert(c)
		}
	}
	return m, nil
}

// pair loads the certificate and its key. The leaf may be anywhere in the chain.
func (f Files) pair() (*tls.Certificate, error) {
	text, certs, err := read(f.Cert)
	if err != nil {
		return nil, fmt.Errorf("tls-cert: %w", err)
	}
	if len(certs) == 0 {
		err := text.lacks("certificate")
		if len(text.keys) > 0 && f.Key != "" {
			err = errors.New("contains a key and no certificate: are --tls-cert and --tls-key swapped?")
		}
		return nil, fmt.Errorf("tls-cert: %s %w", f.Cert, err)
	}
	flag, path := "tls-cert", f.Cert
	if f.Key != "" {
		flag, path = "tls-key", f.Key
		if text, _, err = read(f.Key); err != nil {
			return nil, fmt.Errorf("tls-key: %w", err)
		}
	}
	key, err := text.key()
	if err != nil && f.Key == "" && len(text.keys) == 0 {
		err = errors.New("contains no private key: pass the key file with --tls-key")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %s %w", flag, path, err)
	}
	out := &tls.Certificate{PrivateKey: key}
	var chain [][]byte
	for _, c := range certs {
		if own, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool }); out.Leaf == nil && ok && own.Equal(c.PublicKey) {
			out.Leaf = c
		} else {
			chain = append(chain, c.Raw)
		}
	}
	if out.Leaf == nil {
		return nil, fmt.Errorf("%s: the key in %s does not match the certificate in %s, which is for %s", flag, path, f.Cert, SubjectNames(certs[0]))
	}
	out.Certificate = append([][]byte{out.Leaf.Raw}, chain...)
	return out, nil
}

// content is what a file holds.
type content struct {
	keys   []*pem.Block
	others []string // what else there is
	binary bool
}

// read parses a PEM file. A block that cannot be decoded is an error, not skipped.
func read(path string) (*content, []*x509.Certificate, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	text := &content{binary: len(b) > 0 && b[0] == 0x30} // a sequence in DER
	blocks, err := decodePEM(b)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	var certs []*x509.Certificate
	for _, block := range blocks {
		switch {
		case block.Type == "CERTIFICATE", block.Type == "X509 CERTIFICATE", block.Type == "TRUSTED CERTIFICATE":
			c, err := parseCertificate(block)
			if err != nil {
				return nil, nil, fmt.Errorf("%s: certificate %d %w", path, len(certs)+1, err)
			}
			certs = append(certs, c)
		case block.Type == "PKCS7":
			return nil, nil, fmt.Errorf("%s contains a PKCS7 bundle: convert it with 'openssl pkcs7 -print_certs'", path)
		case strings.HasSuffix(block.Type, "PRIVATE KEY"):
			text.keys = append(text.keys, block)
		default:
			text.others = append(text.others, block.Type)
		}
	}
	return text, certs, nil
}

// lacks describes what the file contains instead of what was wanted.
func (c *content) lacks(wanted string) error {
	switch {
	case c.binary:
		return errors.New("is binary: convert it to PEM with 'openssl x509' or, for .p12 and .pfx, 'openssl pkcs12 -nodes'")
	case len(c.others) > 0:
		return fmt.Errorf("contains no %s, only: %s", wanted, strings.Join(c.others, ", "))
	}
	return fmt.Errorf("contains no %s in PEM format, which starts with -----BEGIN", wanted)
}

// key is the private key.
func (c *content) key() (crypto.Signer, error) {
	if len(c.keys) == 0 {
		return nil, c.lacks("private key")
	}
	b := c.keys[0]
	if b.Type == "OPENSSH PRIVATE KEY" {
		return nil, errors.New("contains an SSH key, not a TLS key")
	}
	if strings.HasPrefix(b.Type, "ENCRYPTED") || strings.Contains(b.Headers["Proc-Type"], "ENCRYPTED") {
		return nil, errors.New("is encrypted, which is not supported: decrypt it with 'openssl pkey'")
	}
	if key, err := x509.ParsePKCS8PrivateKey(b.Bytes); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
		return nil, errors.New("contains a key that cannot sign")
	}
	if key, err := x509.ParsePKCS1PrivateKey(b.Bytes); err == nil {
		return key, nil
	}
	key, err := x509.ParseECPrivateKey(b.Bytes)
	if err != nil {
		return nil, fmt.Errorf("contains a corrupt private key: %w", err)
	}
	return key, nil
}
