package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listener accepts connections on every local address of a host name. A Pacer slows down accepting during an
// overload (pacing.go).
type Listener struct {
	sockets     []*net.TCPListener // One for each address; never empty
	conns       chan acceptResult  // From the accept loops to Accept
	acceptLoops sync.WaitGroup
	pacer       atomic.Pointer[Pacer] // nil until SetPacer

	mu      sync.Mutex // Guards paused and changed, and the closing of closed
	paused  bool
	changed chan struct{} // Closed and replaced when paused changes
	closed  chan struct{}
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// Open listens on HOST:PORT. It skips the host's addresses that are not local or whose address
// family is unsupported.
func Open(address string) (*Listener, error) {
	hosts, port, err := resolveHosts(context.Background(), address)
	if err != nil {
		return nil, err
	}
	sockets, err := bindSamePort(hosts, port)
	if err != nil {
		return nil, err
	}
	l := &Listener{
		sockets: sockets,
		conns:   make(chan acceptResult),
		changed: make(chan struct{}),
		closed:  make(chan struct{}),
	}
	for _, socket := range sockets {
		l.acceptLoops.Go(func() { l.acceptLoop(socket) })
	}
	return l, nil
}

// resolveHosts returns the IP addresses of HOST:PORT, IPv4 first, and the port. The host need not
// be local. An empty host yields the wildcard "".
func resolveHosts(ctx context.Context, address string) (hosts []string, port int, err error) {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return nil, 0, err
	}
	if port, err = net.DefaultResolver.LookupPort(ctx, "tcp", service); err != nil {
		return nil, 0, err
	}
	switch host {
	case "":
		return []string{""}, port, nil
	case "localhost": // Clients may use either address, whatever the hosts file says.
		return []string{"127.0.0.1", "::1"}, port, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, 0, err
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return a.Unmap().BitLen() - b.Unmap().BitLen() })
	for _, ip := range ips {
		if text := ip.Unmap().String(); !slices.Contains(hosts, text) {
			hosts = append(hosts, text)
		}
	}
	return hosts, port, nil
}

// Lookup returns the addresses of HOST:PORT, or nil if it cannot be resolved.
func Lookup(ctx context.Context, address string) (addrs []string) {
	hosts, port, err := resolveHosts(ctx, address)
	if err != nil {
		return nil // The caller gets the error when it dials the name itself.
	}
	for _, host := range hosts {
		addrs = append(addrs, net.JoinHostPort(host, strconv.Itoa(port)))
	}
	return addrs
}

// maxBindAttempts limits the search for a port, which another process can take between its release and the
// second bind, or can hold on another of the hosts.
const maxBindAttempts = 100

// bindSamePort listens on the same port on all local hosts. Port 0 picks one that is free on all.
func bindSamePort(hosts []string, port int) ([]*net.TCPListener, error) {
	if port != 0 {
		return bindEachHost(hosts, port)
	}
	var err error
	for range maxBindAttempts {
		// The kernel releases a port that it chose when Pause shuts the socket down, but keeps an
		// explicitly requested one. So find a free port first, and then bind it explicitly.
		var free []*net.TCPListener
		if free, err = bindEachHost(hosts, 0); err != nil {
			return nil, err
		}
		port := free[0].Addr().(*net.TCPAddr).Port
		for _, l := range free {
			err = errors.Join(err, l.Close())
		}
		if err != nil {
			return nil, err
		}
		var sockets []*net.TCPListener
		if sockets, err = bindEachHost(hosts, port); err == nil {
			return sockets, nil
		}
		if !errors.Is(err, unix.EADDRINUSE) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("find a free port: %w", err)
}

// bindEachHost listens on port on each host that is local, and fails if none is. With port 0, the
// sockets may get different ports.
func bindEachHost(hosts []string, port int) ([]*net.TCPListener, error) {
	var sockets []*net.TCPListener
	var firstErr error
	var config net.ListenConfig
	inheritKeepAlive(&config)
	config.SetMultipathTCP(false) // It makes each accept more expensive
	for _, host := range hosts {
		l, err := config.Listen(context.Background(), "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err == nil {
			sockets = append(sockets, l.(*net.TCPListener))
			continue
		}
		if firstErr == nil {
			firstErr = err
		}
		isUnusableHere := errors.Is(err, unix.EADDRNOTAVAIL) || errors.Is(err, unix.EAFNOSUPPORT)
		if !isUnusableHere {
			for _, l := range sockets {
				_ = l.Close()
			}
			return nil, err
		}
	}
	if len(sockets) == 0 {
		return nil, firstErr
	}
	return sockets, nil
}

// acceptLoop passes one socket's connections to Accept, and rejects them while paused.
func (l *Listener) acceptLoop(socket *net.TCPListener) {
	queue := acceptQueue{listener: l, socket: socket, queueTime: readQueueTime}
	for {
		_, changedBefore := l.pauseState()
		conn, next, err := queue.accept()
		paused, changed := l.pauseState()
		switch {
		case paused && err == nil:
			// The connection arrived just before Pause, or this OS cannot refuse connections.
			resetConn(conn)
		case paused:
			select {
			case <-changed:
			case <-l.closed:
				return
			}
		case err != nil && changedBefore != changed: // A pause that has since ended caused the error.
		default:
			select {
			case l.conns <- acceptResult{conn, err}:
				next.wait()
			case <-changed: // Pause came before Accept, as it does when a server starts.
				if err == nil {
					resetConn(conn)
				}
			case <-l.closed:
				if err == nil {
					_ = conn.Close()
				}
				return
			}
		}
	}
}

// resetConn closes conn with a TCP reset, so that a client that has sent nothing yet tries another
// server.
func resetConn(conn net.Conn) {
	_ = conn.(*net.TCPConn).SetLinger(0)
	_ = conn.Close()
}

func (l *Listener) pauseState() (paused bool, changed chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.paused, l.changed
}

// IsPaused reports whether connections are refused.
func (l *Listener) IsPaused() bool {
	paused, _ := l.pauseState()
	return paused
}

// Pause refuses connections as if the port were closed, but keeps the addresses bound. It resets
// the connections that are waiting for Accept.
func (l *Listener) Pause() { _ = l.setPaused(true) }

// Resume accepts connections again.
func (l *Listener) Resume() error { return l.setPaused(false) }

func (l *Listener) setPaused(paused bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.closed:
		return nil
	default:
	}
	if l.paused == paused {
		return nil
	}
	var errs []error
	for _, socket := range l.sockets {
		errs = append(errs, setSocketPaused(socket, paused))
	}
	l.paused = paused
	close(l.changed)
	l.changed = make(chan struct{})
	return errors.Join(errs...)
}

// maxBacklog is the length of the accept queue. The kernel applies its own limit too.
// The value is large, so that the kernel's setting normally decides.
const maxBacklog = 1<<16 - 1

// setSocketPaused makes the kernel refuse or accept connections on a socket. On Linux, a socket
// that is shut down stops listening but stays bound. Other systems return an error, and acceptLoop
// resets the connections instead.
func setSocketPaused(l *net.TCPListener, paused bool) error {
	return controlSocket(l, func(fd int) error {
		if paused {
			// With SO_REUSEADDR, another program could bind the address while the socket is not
			// listening.
			return errors.Join(setReuseAddr(fd, 0), unix.Shutdown(fd, unix.SHUT_RD))
		}
		return errors.Join(setReuseAddr(fd, 1), unix.Listen(fd, maxBacklog))
	})
}

func controlSocket(c syscall.Conn, f func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	return controlRaw(raw, f)
}

func controlRaw(raw syscall.RawConn, f func(fd int) error) error {
	var sockErr error
	err := raw.Control(func(fd uintptr) { sockErr = f(int(fd)) })
	return errors.Join(err, sockErr)
}

func setReuseAddr(fd, enable int) error {
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, enable)
}

// Accept returns the next connection on any of the addresses.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case next := <-l.conns:
		return next.conn, next.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close releases the addresses.
func (l *Listener) Close() error {
	l.mu.Lock()
	select {
	case <-l.closed:
		l.mu.Unlock()
		return net.ErrClosed
	default:
	}
	close(l.closed)
	var errs []error
	for _, socket := range l.sockets {
		errs = append(errs, socket.Close())
	}
	l.mu.Unlock()
	l.acceptLoops.Wait()
	return errors.Join(errs...)
}

// Addr returns the first address.
func (l *Listener) Addr() net.Addr { return l.sockets[0].Addr() }

// FormatAddr returns the address of l, or "off" if l is nil.
func FormatAddr(l net.Listener) string {
	if l == nil {
		return "off"
	}
	return l.Addr().String()
}

// AddrOf returns the address of a listener, or nil for the nil listener of a disabled port.
func AddrOf(l net.Listener) net.Addr {
	if l == nil {
		return nil
	}
	return l.Addr()
}
