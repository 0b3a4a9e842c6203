package frontend

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// The server calls forceClose with its lock held, so a client that does not read must not block it.
func TestForceCloseDoesNotBlockOnTLS(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	cert := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		server := tls.Server(a, &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: true})
		client := tls.Client(b, &tls.Config{InsecureSkipVerify: true})
		handshakeErr := make(chan error, 1)
		go func() { handshakeErr <- client.Handshake() }()
		if err := server.Handshake(); err != nil {
			t.Fatal(err)
		}
		if err := <-handshakeErr; err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		newConn(newTestServer(), server).forceClose()
		if waited := time.Since(start); waited > 0 {
			t.Errorf("forceClose blocked for %v", waited)
		}
		if _, err := client.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is still open")
		}
	})
}
