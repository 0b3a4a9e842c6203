package listen

import (
	"errors"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const testTimeout = time.Minute

func mustOpen(t *testing.T, address string) *Listener {
	t.Helper()
	l, err := Open(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// checkAccepts verifies that l accepts a connection to address and can write to it.
func checkAccepts(t *testing.T, l *Listener, address string) {
	t.Helper()
	go func() {
		if c, err := l.Accept(); err == nil {
			_, _ = io.WriteString(c, "hello")
			_ = c.Close()
		}
	}()
	c, err := net.DialTimeout("tcp", address, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	if b, err := io.ReadAll(c); err != nil || string(b) != "hello" {
		t.Errorf("%s: %q, %v", address, b, err)
	}
}

func checkRefused(t *testing.T, address string) {
	t.Helper()
	c, err := net.DialTimeout("tcp", address, testTimeout)
	if err == nil {
		defer func() { _ = c.Close() }()
		t.Errorf("%s: connected", address)
	} else if !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("%s: %v", address, err)
	}
}

// A paused listener refuses connections and keeps its address. It can resume despite open and
// recently closed connections.
func TestPauseAndResume(t *testing.T) {
	l := mustOpen(t, "127.0.0.1:0")
	address := l.Addr().String()
	for range 3 {
		l.Pause()
		l.Pause()
		checkRefused(t, address)
		if other, err := net.Listen("tcp", address); err == nil {
			_ = other.Close()
			t.Fatal("another program took the address")
		}
		if err := errors.Join(l.Resume(), l.Resume()); err != nil {
			t.Fatal(err)
		}
		checkAccepts(t, l, address)
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		serverConn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = serverConn.Close() }()
	}
}

// If the kernel does not refuse connections, the listener resets them immediately.
func TestPauseWithoutKernelSupport(t *testing.T) {
	l := mustOpen(t, "127.0.0.1:0")
	l.mu.Lock()
	l.paused = true // The socket keeps listening.
	l.mu.Unlock()
	c, err := net.Dial("tcp", l.Addr().String())
	if err == nil {
		defer func() { _ = c.Close() }()
		_ = c.SetReadDeadline(time.Now().Add(testTimeout))
		_, err = c.Read(make([]byte, 1))
	}
	if !errors.Is(err, unix.ECONNRESET) {
		t.Error(err)
	}
	if err := l.Resume(); err != nil {
		t.Fatal(err)
	}
	checkAccepts(t, l, l.Addr().String())
}

func TestBindSkipsNonLocalAddresses(t *testing.T) {
	for _, c := range []struct {
		hosts, want []string
	}{
		{[]string{"127.0.0.1", "127.0.0.2"}, []string{"127.0.0.1", "127.0.0.2"}},
		{[]string{"192.0.2.1", "127.0.0.1"}, []string{"127.0.0.1"}}, // The first address is not local.
		{[]string{"127.0.0.1", "2001:db8::1"}, []string{"127.0.0.1"}},
	} {
		all, err := bindSamePort(c.hosts, 0)
		if err != nil {
			t.Fatal(err)
		}
		_, port, _ := net.SplitHostPort(all[0].Addr().String())
		var got []string
		for _, l := range all {
			got = append(got, l.Addr().String())
			_ = l.Close()
		}
		if want := strings.Join(c.want, ":"+port+" ") + ":" + port; strings.Join(got, " ") != want {
			t.Errorf("%v: %v", c.hosts, got)
		}
	}
	if _, err := bindSamePort([]string{"192.0.2.1"}, 0); !errors.Is(err, unix.EADDRNOTAVAIL) {
		t.Error(err)
	}
}

func TestBindFailsIfOneAddressIsInUse(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	port := other.Addr().(*net.TCPAddr).Port
	if all, err := bindSamePort([]string{"127.0.0.1", "127.0.0.2"}, port); !errors.Is(err, unix.EADDRINUSE) {
		t.Errorf("%v, %v", all, err)
	}
}

func TestLocalhost(t *testing.T) {
	l := mustOpen(t, "localhost:0")
	_, port, _ := net.SplitHostPort(l.Addr().String())
	if !strings.HasPrefix(l.Addr().String(), "127.0.0.1:") {
		t.Errorf("Addr() = %v, want 127.0.0.1", l.Addr())
	}
	checkAccepts(t, l, "127.0.0.1:"+port)
	ipv6, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Logf("no IPv6 here: %v", err)
		return
	}
	_ = ipv6.Close()
	checkAccepts(t, l, "[::1]:"+port)
	l.Pause()
	checkRefused(t, "[::1]:"+port)
}

func TestClose(t *testing.T) {
	l := mustOpen(t, "127.0.0.1:0")
	l.Pause()
	accepted := make(chan error, 1)
	go func() {
		_, err := l.Accept()
		accepted <- err
	}()
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if err := <-accepted; !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
	if err := l.Close(); !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
	again, err := Open(l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	_ = again.Close()
}

// awaitEmptyBacklog waits until acceptLoop has taken every connection from the kernel.
func awaitEmptyBacklog(t *testing.T, l *Listener) {
	t.Helper()
	raw, err := l.sockets[0].SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); runtime.Gosched() {
		var readable int
		var pollErr error
		err := raw.Control(func(fd uintptr) {
			readable, pollErr = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		})
		if err = errors.Join(err, pollErr); err != nil && !errors.Is(err, unix.EINTR) {
			t.Fatal(err)
		}
		if err == nil && readable == 0 {
			return
		}
	}
	t.Fatal("a connection is still in the backlog")
}

// A client can connect between Open and Pause. It must not wait for a server that is still starting,
// and that server must not serve it early.
func TestPauseResetsConnectionBeforeAccept(t *testing.T) {
	l := mustOpen(t, "127.0.0.1:0")
	c, err := net.DialTimeout("tcp", l.Addr().String(), testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	awaitEmptyBacklog(t, l)
	l.Pause()
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Fatalf("read returned %v, want a reset", err)
	}
	if err := l.Resume(); err != nil {
		t.Fatal(err)
	}
	checkAccepts(t, l, l.Addr().String())
}
