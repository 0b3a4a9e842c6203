package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
)

// gatewayKeyTag starts a gateway key, which allows client operations and nothing else. The key is
// one line: the tag, the gateways' private key, and the nodes' public key, with which a gateway
// verifies nodes. It is derived from the nodes' shared secret and does not reveal that secret.
//
// A gateway stores no data, so it need not be trusted with the nodes' secret. shared_key.go derives the nodes' keys.
const gatewayKeyTag = "unkai-gateway-1"

// gatewayKeyPurpose is an input of deriveKey. Changing it would invalidate all gateway keys.
const gatewayKeyPurpose = "of gateways"

// NewGatewayKeyVerifier returns a function for Config.IsGateway. The function reports whether the
// other side authenticated with the gateway key derived from secret.
// The transport does not let such a client connect as a node.
func NewGatewayKeyVerifier(secret []byte) (func(tls.ConnectionState) bool, error) {
	private, err := deriveKey(gatewayKeyPurpose, normalizeSecret(secret))
	if err != nil {
		return nil, err
	}
	key := private.Public().(ed25519.PublicKey)
	return func(s tls.ConnectionState) bool { return presentsKey(s, key) }, nil
}

// DeriveGatewayKey returns the gateway key for a cluster with the given secret.
//
// The gateways' key pair does not depend on the text encoding of the secret's file: normalizeSecret
// converts UTF-16 to UTF-8, and removes a byte order mark. The nodes' key pair does depend on it,
// because nodes of every release derive it from the file's bytes (SharedKeyTLS).
// A gateway therefore accepts only the nodes whose file has the same encoding as secret.
func DeriveGatewayKey(secret []byte) (string, error) {
	gateway, err := deriveKey(gatewayKeyPurpose, normalizeSecret(secret))
	if err != nil {
		return "", err
	}
	nodes, err := deriveKey(nodeKeyPurpose, secret)
	if err != nil {
		return "", err
	}
	encode := base64.StdEncoding.EncodeToString
	return gatewayKeyTag + " " + encode(gateway.Seed()) + " " + encode(nodes.Public().(ed25519.PublicKey)), nil
}

var errInvalidGatewayKey = errors.New("not a valid gateway key: create one with 'unkai gateway key --peer-key FILE'")

// GatewayTLS returns the TLS configuration for a gateway with the given gateway key.
func GatewayTLS(credential []byte) (*tls.Config, error) {
	words := bytes.Fields(normalizeSecret(credential)) // The file may be UTF-16, or have a byte order mark
	if len(words) != 3 || string(words[0]) != gatewayKeyTag {
		return nil, errInvalidGatewayKey
	}
	var keys [2][]byte // The seed of the gateways' private key, and the nodes' public key
	for i := range keys {
		var err error
		keys[i], err = base64.StdEncoding.DecodeString(string(words[i+1]))
		if err != nil || len(keys[i]) != ed25519.SeedSize { // A public key has the same size, 32 bytes
			return nil, fmt.Errorf("%w (the file is corrupt)", errInvalidGatewayKey)
		}
	}
	return newMutualTLS(ed25519.NewKeyFromSeed(keys[0]), ed25519.PublicKey(keys[1]))
}
