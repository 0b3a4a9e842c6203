package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
)

// A credential lets a gateway run operations, and nothing else. It is made of the secret
// that the nodes share, which cannot be found from it: a line with this word, the gateways'
// private key, and the nodes' public one, by which a gateway knows them.
const credentialWord = "unkai-gateway-1"

const ofGateways = "of gateways"

// NewGatewayKeyVerifier reports whether the other side has proven to be a gateway of the cluster with
// this secret; see Config.IsGateway.
func NewGatewayKeyVerifier(secret []byte) (func(tls.ConnectionState) bool, error) {
	private, err := keyOf(ofGateways, plain(secret))
	if err != nil {
		return nil, err
	}
	key := private.Public().(ed25519.PublicKey)
	return func(s tls.ConnectionState) bool { return shows(s, key) }, nil
}

// DeriveGatewayKey is the line that gateways of a cluster with this secret need.
func DeriveGatewayKey(secret []byte) (string, error) {
	gateway, err := keyOf(ofGateways, plain(secret))
	if err != nil {
		return "", err
	}
	nodes, err := keyOf(ofNodes, secret)
	if err != nil {
		return "", err
	}
	text := base64.StdEncoding.EncodeToString
	return credentialWord + " " + text(gateway.Seed()) + " " + text(nodes.Public().(ed25519.PublicKey)), nil
}

// errCredential: a file with something else.
var errCredential = errors.New("not a valid gateway key: create one with 'unkai gateway key --peer-key FILE'")

// GatewayTLS is how a gateway with a credential talks to the nodes.
func GatewayTLS(credential []byte) (*tls.Config, error) {
	words := bytes.Fields(plain(credential))
	if len(words) != 3 || string(words[0]) != credentialWord {
		return nil, errCredential
	}
	var keys [2][]byte
	for i := range keys {
		var err error
		if keys[i], err = base64.StdEncoding.DecodeString(string(words[i+1])); err != nil || len(keys[i]) != ed25519.SeedSize {
			return nil, fmt.Errorf("%w (the file is corrupt)", errCredential)
		}
	}
	return mutual(ed25519.NewKeyFromSeed(keys[0]), ed25519.PublicKey(keys[1]))
}
