package certs

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

const testTimeout = time.Minute

type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), text)
}

// startEchoServer starts a server that writes "TLS " or "plain " and then echoes its input.
func startEchoServer(t *testing.T, settings Settings, maxHandshakes int) (addr string, client *tls.Config, log *logBuffer) {
	t.Helper()
	a := newAuthority(t, "authority")
	settings.Files = a.issueFiles(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	log = new(logBuffer)
	s := openStore(t, settings, log)
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := s.WrapListener(inner, PortClients, maxHandshakes)
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				if !errors.Is(err, net.ErrClosed) {
					t.Error(err)
				}
				return
			}
			serving.Go(func() {
				kind := "plain "
				if _, ok := c.(*tls.Conn); ok {
					kind = "TLS "
				}
				_, _ = io.WriteString(c, kind)
				_, _ = io.Copy(c, c)
				_ = c.Close()
			})
		}
	})
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		serving.Wait()
	})
	if client, err = ClientConfig(Files{CA: settings.CA}); err != nil {
		t.Fatal(err)
	}
	return inner.Addr().String(), client, log
}

func dial(t *testing.T, addr string) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(testTimeout))
	return c
}

// roundTrip sends a line and returns the response line or the error text.
func roundTrip(c net.Conn, line string) string {
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		return err.Error()
	}
	got, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		return got + err.Error()
	}
	return strings.TrimSpace(got)
}

// Stalled handshakes neither block new clients nor disturb established connections.
func TestStalledHandshakesAreEvicted(t *testing.T) {
	addr, client, _ := startEchoServer(t, Settings{}, 10)
	client.ServerName = "127.0.0.1"
	conn := tls.Client(dial(t, addr), client)
	if got := roundTrip(conn, "first"); got != "TLS first" {
		t.Fatal(got)
	}
	var idle []net.Conn
	for i := range 200 {
		c := dial(t, addr)
		if i%2 == 0 {
			if _, err := c.Write([]byte{recordHandshake, 3, 1, 2}); err != nil { // An incomplete record header.
				t.Fatal(err)
			}
		}
		idle = append(idle, c)
	}
	if got := roundTrip(tls.Client(dial(t, addr), client), "new"); got != "TLS new" {
		t.Error(got)
	}
	if got := roundTrip(conn, "second"); got != "second" {
		t.Error(got)
	}
	_ = idle[0].SetReadDeadline(time.Now().Add(handshakeTimeout / 2)) // Only an eviction closes it this soon
	if _, err := idle[0].Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the oldest handshake was not aborted")
	}
}

// A connection that Accept has returned is not evicted, however soon the next one arrives.
func TestAcceptedConnectionIsNotEvicted(t *testing.T) {
	a := newAuthority(t, "authority")
	files := a.issueFiles(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	client, err := ClientConfig(Files{CA: files.CA})
	if err != nil {
		t.Fatal(err)
	}
	client.ServerName = "127.0.0.1"
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := openStore(t, Settings{Files: files}, io.Discard).WrapListener(inner, PortClients, 1).(*Listener)
	defer func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}()
	for range 50 {
		if err := tls.Client(dial(t, inner.Addr().String()), client).Handshake(); err != nil {
			t.Fatal(err)
		}
		next, other := net.Pipe()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		l.startHandshake(next)
		_, err = io.WriteString(conn, "served")
		if err := errors.Join(err, conn.Close(), other.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWithoutTLS(t *testing.T) {
	addr, _, log := startEchoServer(t, Settings{}, 10)
	if got := roundTrip(dial(t, addr), "get some key"); strings.Contains(got, "get") {
		t.Errorf("a client without TLS was served: %s", got)
	}
	if got := roundTrip(dial(t, addr), "GET / HTTP/1.1\r\nHost: x\r\n\r"); got != "HTTP/1.0 400 Bad Request" {
		t.Error(got)
	}
	for deadline := time.Now().Add(testTimeout); !log.has("does not use TLS"); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the failed handshake was not logged")
		}
	}
	addr, client, _ := startEchoServer(t, Settings{PlaintextPorts: []string{PortClients}}, 10)
	client.ServerName = "127.0.0.1"
	if got := roundTrip(dial(t, addr), "get"); got != "plain get" {
		t.Error(got)
	}
	if got := roundTrip(tls.Client(dial(t, addr), client), "get"); got != "TLS get" {
		t.Error(got)
	}
}

// failingListener fails its first Accept as if it had run out of file descriptors.
type failingListener struct {
	net.Listener
	once sync.Once
}

func (f *failingListener) Accept() (net.Conn, error) {
	var err error
	if f.once.Do(func() { err = errors.New("too many open files") }); err != nil {
		return nil, err
	}
	return f.Listener.Accept()
}

func TestAcceptErrorIsReturned(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := NewListener(&failingListener{Listener: inner}, ListenerConfig{MaxHandshakes: 1, Log: slog.New(slog.DiscardHandler)})
	if _, err := l.Accept(); err == nil || !strings.Contains(err.Error(), "too many") {
		t.Error(err)
	}
	c := dial(t, inner.Addr().String()) // Its handshake never starts.
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("a connection is still open after Close")
	}
}
