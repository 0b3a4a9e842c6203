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

	"unkai/internal/base/textfile"
)

// minSecretLen gives a random secret at least 128 bits.
const minSecretLen = 16

var errWrongKey = errors.New("the other side does not have this cluster's peer key")

// SharedKeyTLS returns a mutual TLS configuration for nodes that share a secret. All nodes derive
// the same key pair from the secret and prove that they hold it. TLS 1.3 provides forward secrecy,
// so recorded traffic stays private if the secret leaks later.
//
// The key pair is derived from the file's bytes as they are. The configuration also accepts the
// keys of files with the same text in another encoding or with another line ending.
func SharedKeyTLS(secret []byte) (*tls.Config, error) {
	private, err := deriveKey(nodeKeyPurpose, secret)
	if err != nil {
		return nil, err
	}
	peerKeys := []ed25519.PublicKey{private.Public().(ed25519.PublicKey)}
	for _, lineEnd := range []string{"", "\n", "\r\n"} {
		for _, file := range textfile.AllEncodings(append(normalizeSecret(secret), lineEnd...)) {
			// A variant that is too short cannot be any node's key.
			if other, err := deriveKey(nodeKeyPurpose, file); err == nil {
				peerKeys = append(peerKeys, other.Public().(ed25519.PublicKey))
			}
		}
	}
	return newMutualTLS(private, peerKeys...)
}

// nodeKeyPurpose is an input of deriveKey. Nodes with different values could not connect.
const nodeKeyPurpose = "between nodes"

// normalizeSecret decodes a secret from its text encoding and trims white space. A binary secret is
// only trimmed.
func normalizeSecret(secret []byte) []byte {
	if decoded, err := textfile.Decode(secret); err == nil {
		secret = decoded
	}
	return bytes.Clone(bytes.TrimSpace(secret))
}

// deriveKey returns the key pair of a secret. Different purposes give unrelated keys.
func deriveKey(purpose string, secret []byte) (ed25519.PrivateKey, error) {
	secret = bytes.TrimSpace(secret)
	if len(secret) < minSecretLen {
		return nil, fmt.Errorf("a key of %d bytes is too short: use at least %d random bytes",
			len(secret), minSecretLen)
	}
	seed := sha256.Sum256(append([]byte("unkai: key pair "+purpose+"\n"), secret...))
	return ed25519.NewKeyFromSeed(seed[:]), nil
}

// newMutualTLS returns a configuration that presents private and accepts any of peerKeys.
func newMutualTLS(private ed25519.PrivateKey, peerKeys ...ed25519.PublicKey) (*tls.Config, error) {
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
		// Names and issuers are irrelevant. Only the public key matters, and the handshake proves
		// that the other side holds its private key.
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it
		VerifyConnection: func(s tls.ConnectionState) error {
			if !presentsKey(s, peerKeys...) {
				return errWrongKey
			}
			return nil
		},
	}, nil
}

// presentsKey reports whether the other side authenticated with one of keys.
func presentsKey(s tls.ConnectionState, keys ...ed25519.PublicKey) bool {
	if len(s.PeerCertificates) != 1 {
		return false
	}
	presented, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	return ok && slices.ContainsFunc(keys, func(key ed25519.PublicKey) bool { return presented.Equal(key) })
}
