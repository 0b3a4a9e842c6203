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
	"strings"
	"sync"
	"testing"
	"time"
)

// patience is how long a test waits for what must happen.
const patience = time.Minute

type logbook struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logbook) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logbook) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), text)
}

// echo serves each connection by saying what it is, and then what it is sent.
func echo(t *testing.T, settings Settings, most int) (addr string, client *tls.Config, log *logbook) {
	t.Helper()
	a := newAuthority(t, "authority")
	settings.Files = a.files(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	log = new(logbook)
	s := open(t, settings, log)
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := s.WrapListener(inner, PortClients, most)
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
	c, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(patience))
	return c
}

// says sends a line, and gives what came back.
func says(c net.Conn, line string) string {
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		return err.Error()
	}
	got, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		return got + err.Error()
	}
	return strings.TrimSpace(got)
}

// Who never finishes a handshake keeps nobody out, and nobody who is in is disturbed.
func TestManyThatNeverFinish(t *testing.T) {
	addr, client, _ := echo(t, Settings{}, 10)
	client.ServerName = "127.0.0.1"
	in := tls.Client(dial(t, addr), client)
	if got := says(in, "first"); got != "TLS first" {
		t.Fatal(got)
	}
	var idle []net.Conn
	for i := range 200 {
		c := dial(t, addr)
		if i%2 == 0 {
			if _, err := c.Write([]byte{recordHandshake, 3, 1, 2}); err != nil { // and no more
				t.Fatal(err)
			}
		}
		idle = append(idle, c)
	}
	if got := says(tls.Client(dial(t, addr), client), "new"); got != "TLS new" {
		t.Error(got)
	}
	if got := says(in, "second"); got != "second" {
		t.Error(got)
	}
	if _, err := idle[0].Read(make([]byte, 1)); err == nil {
		t.Error("the oldest was not ended")
	}
}

// A connection that was given out is no handshake any more, however soon the next one comes.
func TestAnAcceptedConnectionMakesNoRoom(t *testing.T) {
	a := newAuthority(t, "authority")
	files := a.files(&x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	client, err := ClientConfig(Files{CA: files.CA})
	if err != nil {
		t.Fatal(err)
	}
	client.ServerName = "127.0.0.1"
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := open(t, Settings{Files: files}, io.Discard).WrapListener(inner, PortClients, 1).(*Listener)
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
		in, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		l.begin(next)
		_, err = io.WriteString(in, "served")
		if err := errors.Join(err, in.Close(), other.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWithoutTLS(t *testing.T) {
	addr, _, log := echo(t, Settings{}, 10)
	if got := says(dial(t, addr), "get some key"); strings.Contains(got, "get") {
		t.Errorf("a client without TLS was served: %s", got)
	}
	if got := says(dial(t, addr), "GET / HTTP/1.1\r\nHost: x\r\n\r"); got != "HTTP/1.0 400 Bad Request" {
		t.Error(got)
	}
	for late := time.Now().Add(patience); !log.has("does not use TLS"); time.Sleep(time.Millisecond) {
		if time.Now().After(late) {
			t.Fatal("the log does not say why")
		}
	}
	addr, client, _ := echo(t, Settings{PlaintextPorts: []string{PortClients}}, 10)
	client.ServerName = "127.0.0.1"
	if got := says(dial(t, addr), "get"); got != "plain get" {
		t.Error(got)
	}
	if got := says(tls.Client(dial(t, addr), client), "get"); got != "TLS get" {
		t.Error(got)
	}
}

// failing is a listener that has run out of descriptors once.
type failing struct {
	net.Listener
	once sync.Once
}

func (f *failing) Accept() (net.Conn, error) {
	var err error
	if f.once.Do(func() { err = errors.New("too many open files") }); err != nil {
		return nil, err
	}
	return f.Listener.Accept()
}

func TestAnErrorIsPassedOn(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := NewListener(&failing{Listener: inner}, ListenerConfig{MaxHandshakes: 1, Log: slog.New(slog.DiscardHandler)})
	if _, err := l.Accept(); err == nil || !strings.Contains(err.Error(), "too many") {
		t.Error(err)
	}
	c := dial(t, inner.Addr().String()) // has not begun
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("a connection is left")
	}
}
