package socket

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

// hidden is a connection that the kernel cannot be asked about.
type hidden struct{ net.Conn }

// All that is sent comes, in order, and then the end, whoever reads; also when the end comes with
// the last bytes.
func TestAllThatIsSentIsRead(t *testing.T) {
	for name, as := range map[string]func(net.Conn) net.Conn{
		"by the kernel's word": func(c net.Conn) net.Conn { return c },
		"in the usual way":     func(c net.Conn) net.Conn { return hidden{c} },
	} {
		t.Run(name, func(t *testing.T) {
			for range 50 {
				mine, theirs := pair(t)
				go func() {
					for i := range 100 {
						_, _ = theirs.Write([]byte{byte(i), byte(i)})
					}
					_ = theirs.Close()
				}()
				var got []byte
				b := make([]byte, 7)
				err := ReadLoop(as(mine), func() []byte { return b }, func(n int) (bool, error) {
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

// Who has had enough ends the reading, and who closes the connection does.
func TestReadingEnds(t *testing.T) {
	enough := errors.New("enough")
	for _, as := range []func(net.Conn) net.Conn{
		func(c net.Conn) net.Conn { return c },
		func(c net.Conn) net.Conn { return hidden{c} },
	} {
		mine, theirs := pair(t)
		if _, err := theirs.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 1)
		room := func() []byte { return b }
		if err := ReadLoop(as(mine), room, func(int) (bool, error) { return false, enough }); !errors.Is(err, enough) {
			t.Error(err)
		}
		if _, err := theirs.Write([]byte("b")); err != nil {
			t.Fatal(err)
		}
		err := ReadLoop(as(mine), room, func(int) (bool, error) {
			go func() { _ = mine.Close() }()
			return true, nil
		})
		if !errors.Is(err, net.ErrClosed) {
			t.Error(err)
		}
	}
}

// pair is both ends of a connection.
func pair(t *testing.T) (a, b net.Conn) {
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

// A reset that comes with the last bytes ends the reading, though who asks for no more once it has
// written something is not told of it.
func TestAResetBehindTheLastBytesEndsTheReading(t *testing.T) {
	for range 50 {
		mine, theirs := pair(t)
		ended := make(chan error)
		go func() {
			b := make([]byte, 7)
			ended <- ReadLoop(mine, func() []byte { return b }, func(n int) (bool, error) {
				sent, _ := mine.Write(b[:n])
				return sent > 0, nil
			})
		}()
		if _, err := theirs.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		if _, err := theirs.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if _, err := theirs.Write([]byte("a")); err != nil {
			t.Fatal(err)
		}
		if err := theirs.(*net.TCPConn).SetLinger(0); err != nil {
			t.Fatal(err)
		}
		_ = theirs.Close()
		select {
		case err := <-ended:
			if err == nil {
				t.Error("it ended without a reason")
			}
		case <-time.After(10 * time.Second):
			t.Fatal("it goes on")
		}
	}
}
