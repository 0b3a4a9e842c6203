package peer_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"unkai/internal/base/textfile"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// keyedTransport is a Transport on loopback with a shared secret.
type keyedTransport struct {
	*peer.Transport
	addr string
}

func startWithSecret(t *testing.T, id kv.NodeID, secret string) *keyedTransport {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := peer.Config{Listener: l, Self: id, ClusterID: func() uint64 { return 7 }}
	if secret != "" {
		if cfg.TLS, err = peer.SharedKeyTLS([]byte(secret)); err != nil {
			t.Fatal(err)
		}
	}
	p, err := peer.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	p.Handle(peer.MsgControl, echoHandler{})
	p.Start()
	t.Cleanup(func() { _ = p.Close() })
	return &keyedTransport{p, l.Addr().String()}
}

type echoHandler struct{}

func (echoHandler) Serve(req *peer.Request) { req.Respond(req.Body) }

func TestSharedKeyRejectsOtherKeys(t *testing.T) {
	a, b := startWithSecret(t, 1, "a secret of the cluster"), startWithSecret(t, 2, "a secret of the cluster\n")
	other, plain := startWithSecret(t, 3, "a secret of others, too"), startWithSecret(t, 4, "")
	waitFor(t, "Discover to succeed", func() bool { // A busy machine may need several attempts
		_, err := b.Discover(t.Context(), a.addr)
		return err == nil
	})
	if got, err := callSync(b, 1, peer.MsgControl, "hello", time.Minute); err != nil || got != "hello" {
		t.Errorf("%q, %v", got, err)
	}
	for name, outsider := range map[string]*keyedTransport{"another secret": other, "none": plain} {
		if _, err := outsider.Discover(t.Context(), a.addr); err == nil {
			t.Errorf("%s: the inbound connection was accepted", name)
		}
		if _, err := a.Discover(t.Context(), outsider.addr); err == nil {
			t.Errorf("%s: the outbound connection succeeded", name)
		}
	}
	waitFor(t, "the error to suggest TLS", func() bool { // A busy machine may time out instead
		_, err := plain.Discover(t.Context(), a.addr)
		return err != nil && strings.Contains(err.Error(), "if it requires TLS")
	})
	if _, err := peer.SharedKeyTLS(bytes.Repeat([]byte(" "), 100)); err == nil {
		t.Error("a key of only spaces was accepted")
	}
}

// A secret works in any text encoding, and a node presents the same key that earlier releases
// derive from its file.
func TestSharedKeyIgnoresFileEncoding(t *testing.T) {
	const secret = "a secret of the cluster"
	files := textfile.AllEncodings([]byte(secret + "\r\n"))
	for i, public := range []string{"d08962efc4cd89271cae6e1209194420074844a2d579175d699fcf1451db8758", "e955dbda99a107aad01414ac521be149d01ac0faa534ea3d184dd51893f9ba72"} {
		c, err := peer.SharedKeyTLS(files[i])
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%x", c.Certificates[0].PrivateKey.(ed25519.PrivateKey).Public()); got != public {
			t.Errorf("file %d: the key is %s", i, got)
		}
	}
	for i, file := range append(files, []byte(secret+", another")) {
		for from, to := range map[string]string{string(file): secret + "\n", secret: string(file)} {
			if err := handshakeWithSecrets(t, from, to); (err == nil) != (i < len(files)) {
				t.Errorf("%q and %q: %v", from, to, err)
			}
		}
	}
}

// handshakeWithSecrets runs a TLS handshake between nodes with the given secrets.
func handshakeWithSecrets(t *testing.T, client, server string) error {
	t.Helper()
	var both [2]*tls.Config
	for i, secret := range []string{client, server} {
		var err error
		if both[i], err = peer.SharedKeyTLS([]byte(secret)); err != nil {
			t.Fatal(err)
		}
	}
	a, b := net.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- tls.Server(b, both[1]).HandshakeContext(t.Context())
		_ = b.Close()
	}()
	err := tls.Client(a, both[0]).HandshakeContext(t.Context())
	if err != nil {
		_ = a.Close()
	}
	return errors.Join(err, <-done)
}

// A cluster migrates to TLS one node at a time. A node with AllowPlaintext connects to both kinds
// of node, in both directions.
func TestChangingToTLS(t *testing.T) {
	secure := func(plain bool, key string) func(*peer.Config, *peer.Transport) {
		return func(cfg *peer.Config, _ *peer.Transport) {
			var err error
			if cfg.TLS, err = peer.SharedKeyTLS([]byte(key)); err != nil {
				t.Fatal(err)
			}
			cfg.AllowPlaintext = plain
		}
	}
	old, oldAddr := startOnLoopback(t, 1, nil)
	const key = "sixteen bytes, or more"
	both, bothAddr := startOnLoopback(t, 2, secure(true, key))
	done, doneAddr := startOnLoopback(t, 3, secure(false, key))
	next, nextAddr := startOnLoopback(t, 4, secure(true, "another sixteen bytes"))
	for name, c := range map[string]struct {
		from     *peer.Transport
		addr     string
		connects bool
	}{
		"without to both": {old, bothAddr, true}, "both to without": {both, oldAddr, true},
		"both to with": {both, doneAddr, true}, "with to both": {done, bothAddr, true},
		"another key to both": {next, bothAddr, true}, "both to another key": {both, nextAddr, true},
		"without to with": {old, doneAddr, false}, "with to without": {done, oldAddr, false},
	} {
		id, err := c.from.Discover(t.Context(), c.addr)
		for deadline := time.Now().Add(time.Minute); c.connects && err != nil && time.Now().Before(deadline); { // A busy machine may need several attempts
			id, err = c.from.Discover(t.Context(), c.addr)
		}
		if (err == nil) != c.connects {
			t.Errorf("%s: %v, %v", name, id, err)
		}
	}
}
