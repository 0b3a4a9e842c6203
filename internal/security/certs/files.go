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
	"slices"
	"strings"

	"unkai/internal/base/setting"
)

// Files are the paths of PEM files. Errors refer to them by their flags.
type Files struct {
	// Cert holds the certificate and its intermediates. It may be empty.
	Cert string
	// Key holds the private key. If it is empty, the key is in Cert.
	Key string
	// CA holds the trusted certificate authorities. It may be empty.
	CA string
}

// bundle is the parsed content of Files. It is immutable, and a reload replaces it as a whole.
type bundle struct {
	digest [sha256.Size]byte // Of all the files
	cert   *tls.Certificate  // nil without Files.Cert
	roots  *x509.CertPool    // nil without Files.CA

	chain         []*x509.Certificate // The contents of cert, with the leaf first
	authorities   []*x509.Certificate // The contents of roots
	firstToExpire *x509.Certificate   // Of cert's chain; nil without Files.Cert
}

func (f Files) computeDigest() ([sha256.Size]byte, error) {
	hash := sha256.New()
	for _, file := range []struct{ flag, path string }{{"tls-cert", f.Cert}, {"tls-key", f.Key}, {"tls-ca", f.CA}} {
		var b []byte
		if file.path != "" {
			var err error
			if b, err = os.ReadFile(file.path); err != nil {
				return [sha256.Size]byte{}, setting.Errorf(file.flag, "%w", err)
			}
		}
		fileDigest := sha256.Sum256(b)
		_, _ = hash.Write(fileDigest[:]) // It never fails.
	}
	return [sha256.Size]byte(hash.Sum(nil)), nil
}

func (f Files) load() (*bundle, error) {
	if f.Cert == "" && f.Key != "" {
		return nil, setting.Errorf("tls-cert", "required with --tls-key")
	}
	loaded := new(bundle)
	var err error
	// Hash first, so that the next poll notices a concurrent change.
	if loaded.digest, err = f.computeDigest(); err != nil {
		return nil, err
	}
	if f.Cert != "" {
		if loaded.cert, loaded.chain, err = f.loadKeyPair(); err != nil {
			return nil, err
		}
	}
	if f.CA != "" {
		contents, certs, err := readPEMFile(f.CA)
		if err != nil {
			return nil, setting.Errorf("tls-ca", "%w", err)
		}
		if len(certs) == 0 {
			return nil, setting.Errorf("tls-ca", "%s %w", f.CA, contents.missingError("certificate"))
		}
		loaded.roots = x509.NewCertPool()
		for _, c := range certs {
			loaded.roots.AddCert(c)
		}
		loaded.authorities = certs
	}
	if loaded.cert != nil {
		loaded.firstToExpire = findFirstToExpire(loaded.chain, loaded.authorities)
	}
	return loaded, nil
}

// loadKeyPair loads the certificate and its key. The leaf may be anywhere in the file, and comes first in the
// returned chain.
func (f Files) loadKeyPair() (*tls.Certificate, []*x509.Certificate, error) {
	contents, certs, err := readPEMFile(f.Cert)
	if err != nil {
		return nil, nil, setting.Errorf("tls-cert", "%w", err)
	}
	if len(certs) == 0 {
		err := contents.missingError("certificate")
		if len(contents.keys) > 0 && f.Key != "" {
			err = errors.New("contains a key and no certificate: are --tls-cert and --tls-key swapped?")
		}
		return nil, nil, setting.Errorf("tls-cert", "%s %w", f.Cert, err)
	}
	flag, path := "tls-cert", f.Cert
	if f.Key != "" {
		flag, path = "tls-key", f.Key
		if contents, _, err = readPEMFile(f.Key); err != nil {
			return nil, nil, setting.Errorf("tls-key", "%w", err)
		}
	}
	key, err := contents.parsePrivateKey()
	if err != nil && f.Key == "" && len(contents.keys) == 0 {
		err = errors.New("contains no private key: pass the key file with --tls-key")
	}
	if err != nil {
		return nil, nil, setting.Errorf(flag, "%s %w", path, err)
	}
	leaf := slices.IndexFunc(certs, func(c *x509.Certificate) bool {
		publicKey, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
		return ok && publicKey.Equal(c.PublicKey)
	})
	if leaf < 0 {
		return nil, nil, setting.Errorf(flag, "the key in %s does not match the certificate in %s, which is for %s",
			path, f.Cert, SubjectNames(certs[0]))
	}
	chain := slices.Concat(certs[leaf:leaf+1], certs[:leaf], certs[leaf+1:])
	out := &tls.Certificate{PrivateKey: key, Leaf: chain[0]}
	for _, c := range chain {
		out.Certificate = append(out.Certificate, c.Raw)
	}
	return out, chain, nil
}

// pemContents describes the blocks of a PEM file other than certificates.
type pemContents struct {
	keys       []*pem.Block
	otherTypes []string // Types of the remaining blocks
	isDER      bool
}

// readPEMFile parses a PEM file. A block that cannot be decoded is an error, not skipped.
func readPEMFile(path string) (*pemContents, []*x509.Certificate, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	contents := &pemContents{isDER: len(b) > 0 && b[0] == 0x30} // 0x30 starts a DER sequence.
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
			return nil, nil, fmt.Errorf("%s contains a PKCS7 bundle: convert it with 'openssl pkcs7 -print_certs'",
				path)
		case strings.HasSuffix(block.Type, "PRIVATE KEY"):
			contents.keys = append(contents.keys, block)
		default:
			contents.otherTypes = append(contents.otherTypes, block.Type)
		}
	}
	return contents, certs, nil
}

// missingError describes what the file contains instead of the wanted block.
func (c *pemContents) missingError(wanted string) error {
	switch {
	case c.isDER:
		return errors.New(
			"is binary: convert it to PEM with 'openssl x509' or, for .p12 and .pfx, 'openssl pkcs12 -nodes'")
	case len(c.otherTypes) > 0:
		return fmt.Errorf("contains no %s, only: %s", wanted, strings.Join(c.otherTypes, ", "))
	}
	return fmt.Errorf("contains no %s in PEM format, which starts with -----BEGIN", wanted)
}

func (c *pemContents) parsePrivateKey() (crypto.Signer, error) {
	if len(c.keys) == 0 {
		return nil, c.missingError("private key")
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
