package socket

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// wrappedConn hides the connection's type, which forces the fallback path.
type wrappedConn struct{ net.Conn }

// Both paths deliver all bytes in order and then EOF, even if EOF arrives with the last bytes.
func TestReadLoopDeliversAllBytesThenEOF(t *testing.T) {
	for name, wrap := range map[string]func(net.Conn) net.Conn{
		"TCP_INQ":  func(c net.Conn) net.Conn { return c },
		"fallback": func(c net.Conn) net.Conn { return wrappedConn{c} },
	} {
		t.Run(name, func(t *testing.T) {
			for range 50 {
				local, remote := newTCPPair(t)
				go func() {
					for i := range 100 {
						_, _ = remote.Write([]byte{byte(i), byte(i)})
					}
					_ = remote.Close()
				}()
				var got []byte
				b := make([]byte, 7)
				err := ReadLoop(wrap(local), func() []byte { return b }, func(n int) (bool, error) {
					got = append(got, b[:n]...)
					return false, nil
				})
				if !errors.Is(err, io.EOF) || len(got) != 200 {
					t.Fatalf("%d bytes, and then %v", len(got), err)
				}
				for i, c := range got {
					if int(c) != i/2 {
						t.Fatalf("byte %d is %d", i, c)
					}
				}
			}
		})
	}
}

func TestReadLoopStopsOnErrorOrClose(t *testing.T) {
	errStop := errors.New("enough")
	for _, wrap := range []func(net.Conn) net.Conn{
		func(c net.Conn) net.Conn { return c },
		func(c net.Conn) net.Conn { return wrappedConn{c} },
	} {
		local, remote := newTCPPair(t)
		if _, err := remote.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 1)
		nextBuf := func() []byte { return b }
		if err := ReadLoop(wrap(local), nextBuf, func(int) (bool, error) { return false, errStop }); !errors.Is(err, errStop) {
			t.Error(err)
		}
		if _, err := remote.Write([]byte("b")); err != nil {
			t.Fatal(err)
		}
		err := ReadLoop(wrap(local), nextBuf, func(int) (bool, error) {
			go func() { _ = local.Close() }()
			return true, nil
		})
		if !errors.Is(err, net.ErrClosed) {
			t.Error(err)
		}
	}
}

func newTCPPair(t *testing.T) (a, b net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if a, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	return a, b
}

// TCP_INQ does not report a reset that arrives with the last bytes, but ReadLoop must still return.
func TestReadLoopDetectsResetAfterLastBytes(t *testing.T) {
	for range 50 {
		local, remote := newTCPPair(t)
		done := make(chan error)
		go func() {
			b := make([]byte, 7)
			done <- ReadLoop(local, func() []byte { return b }, func(n int) (bool, error) {
				sent, _ := local.Write(b[:n])
				return sent > 0, nil
			})
		}()
		if _, err := remote.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		if _, err := remote.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if _, err := remote.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		if err := remote.(*net.TCPConn).SetLinger(0); err != nil {
			t.Fatal(err)
		}
		_ = remote.Close()
		select {
		case err := <-done:
			if err == nil {
				t.Error("ReadLoop returned nil, want an error")
			}
		case <-time.After(10 * time.Second):
			t.Fatal("ReadLoop did not return")
		}
	}
}
