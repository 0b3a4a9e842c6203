package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"unkai/internal/textfile"
)

// leastSecret is how short a secret may be, in bytes.
const leastSecret = 16

// errStranger: the other side does not have the cluster's key.
var errStranger = errors.New("the other side does not have this cluster's peer key")

// SharedKeyTLS is TLS between nodes that share a secret, and with nobody else: all have
// the same key pair, made of the secret, and each proves to the other that it has
// it. TLS 1.3 encrypts, and a recorded conversation stays closed when the secret
// gets out later.
//
// The key pair is made of the file as it is; nodes whose files have the same text, and were
// saved by other editors, are known by theirs.
func SharedKeyTLS(secret []byte) (*tls.Config, error) {
	private, err := keyOf(ofNodes, secret)
	if err != nil {
		return nil, err
	}
	theirs := []ed25519.PublicKey{private.Public().(ed25519.PublicKey)}
	for _, end := range []string{"", "\n", "\r\n"} {
		for _, file := range textfile.AllEncodings(append(plain(secret), end...)) {
			if other, err := keyOf(ofNodes, file); err == nil { // else it is too short to be anybody's
				theirs = append(theirs, other.Public().(ed25519.PublicKey))
			}
		}
	}
	return mutual(private, theirs...)
}

const ofNodes = "between nodes"

// plain is the text of a secret, whatever editor has saved it. One that is no text stays as
// it is.
func plain(secret []byte) []byte {
	if decoded, err := textfile.Decode(secret); err == nil {
		secret = decoded
	}
	return bytes.Clone(bytes.TrimSpace(secret))
}

// keyOf is the key pair that is made of a secret for one purpose.
func keyOf(purpose string, secret []byte) (ed25519.PrivateKey, error) {
	secret = bytes.TrimSpace(secret)
	if len(secret) < leastSecret {
		return nil, fmt.Errorf("a key of %d bytes is too short: use at least %d random bytes", len(secret), leastSecret)
	}
	seed := sha256.Sum256(append([]byte("unkai: key pair "+purpose+"\n"), secret...))
	return ed25519.NewKeyFromSeed(seed[:]), nil
}

// mutual is TLS with one key pair, with others who have one of these.
func mutual(private ed25519.PrivateKey, theirs ...ed25519.PublicKey) (*tls.Config, error) {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "unkai"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC),
	}
	der, err := x509.CreateCertificate(nil, template, template, private.Public(), private)
	if err != nil {
		return nil, fmt.Errorf("create a certificate for the peer port: %w", err)
	}
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		ClientAuth:   tls.RequireAnyClientCert,
		// Names and issuers say nothing here: what counts is the key, which the
		// handshake has proven to be the other side's.
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it
		VerifyConnection: func(s tls.ConnectionState) error {
			if !shows(s, theirs...) {
				return errStranger
			}
			return nil
		},
	}, nil
}

// shows reports whether the other side has proven to have the private key of one of these.
func shows(s tls.ConnectionState, keys ...ed25519.PublicKey) bool {
	if len(s.PeerCertificates) != 1 {
		return false
	}
	theirs, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return ok && slices.ContainsFunc(keys, func(key ed25519.PublicKey) bool { return theirs.Equal(key) })
}
