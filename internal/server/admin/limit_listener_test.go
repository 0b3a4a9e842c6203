package admin

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"
)

// pipeListener returns a new connection from every Accept.
type pipeListener struct{ net.Listener }

func (pipeListener) Accept() (net.Conn, error) {
	a, _ := net.Pipe()
	return a, nil
}

func (pipeListener) Close() error { return nil }

func TestLimitListener(t *testing.T) {
	l := newLimitListener(pipeListener{}, 2)
	accept := func() <-chan net.Conn {
		got := make(chan net.Conn, 1)
		go func() {
			c, err := l.Accept()
			if err != nil && !errors.Is(err, net.ErrClosed) {
				t.Error(err)
			}
			got <- c
		}()
		return got
	}
	first, second := <-accept(), <-accept()
	third := accept()
	l.onConnState(first, http.StateClosed)
	if c := <-third; c == nil {
		t.Fatal("no connection although one was closed")
	}
	if l.open != 2 {
		t.Fatalf("%d of 2 slots are in use", l.open)
	}
	fourth := accept()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if c := <-fourth; c != nil {
		t.Error("accepted a connection beyond the limit")
	}
	l.onConnState(second, http.StateClosed)
}

type failingListener struct{ pipeListener }

func (failingListener) Accept() (net.Conn, error) { return nil, errors.New("too many open files") }

func TestAcceptErrorLeaksNoSlot(t *testing.T) {
	l := newLimitListener(failingListener{}, 1)
	for range 3 {
		if _, err := l.Accept(); err == nil || errors.Is(err, net.ErrClosed) {
			t.Fatal(err)
		}
	}
	if l.open != 0 {
		t.Error("a slot was leaked")
	}
}

// Health checkers with keep-alive connections must not lock out other clients.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	s.http.IdleTimeout = time.Hour
	addr, _ := startServing(t, s)
	defer func() { _ = s.Shutdown(context.Background()) }()
	checkReady := func(c net.Conn) error {
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.WriteString(c, "GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			return err
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, resp.Body)
		return errors.Join(err, resp.Body.Close())
	}
	var conns []net.Conn
	for range MaxConns + 2 {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		if err := checkReady(c); err != nil {
			t.Fatalf("after %d others: %v", len(conns), err)
		}
		conns = append(conns, c)
	}
	evicted := 0
	for _, c := range conns {
		if checkReady(c) != nil {
			evicted++
		}
	}
	if evicted != 2 {
		t.Errorf("%d connections were closed for 2 others", evicted)
	}
}

// The server can finish a request that it read just before the eviction, and report the connection as idle again.
func TestConnectionIsEvictedOnce(t *testing.T) {
	l := newLimitListener(pipeListener{}, 1)
	accept := func() net.Conn {
		t.Helper()
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	first := accept()
	l.onConnState(first, http.StateIdle)
	second := accept()
	l.onConnState(first, http.StateActive)
	l.onConnState(first, http.StateIdle)
	l.onConnState(second, http.StateIdle)
	third := accept()
	for _, c := range []net.Conn{first, second, third} {
		l.onConnState(c, http.StateClosed)
	}
	if l.open != 0 || len(l.evicted) != 0 {
		t.Errorf("%d open and %d evicted connections remain", l.open, len(l.evicted))
	}
}
