package integration_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"unkai/internal/server/listen"
)

const (
	// memLatency is the one-way delay of a memNetwork. It is not zero, so that virtual time
	// advances while a client sends requests in a loop.
	memLatency = 500 * time.Microsecond
	// memRetransmit is how often data is retried while its path is cut.
	memRetransmit = 200 * time.Millisecond
	// memWindow is the number of unread bytes above which a write blocks.
	memWindow = 1 << 20
	// memBacklog is the number of connections that may wait to be accepted.
	memBacklog = 1024
)

// memNetwork is an in-memory replacement for TCP. Goroutines that wait for it are durably
// blocked in the sense of testing/synctest, which goroutines that wait for a socket are not.
type memNetwork struct {
	mu        sync.Mutex
	listeners map[netip.AddrPort]*memListener
	lastPort  uint16
	wan       memWAN
}

func newMemNetwork() *memNetwork {
	return &memNetwork{listeners: map[netip.AddrPort]*memListener{}, lastPort: 30000}
}

// Listen listens at IP:PORT. Port 0 selects a port that the network has never used.
func (n *memNetwork) Listen(address string) (listen.PausableListener, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if at.Port() == 0 {
		n.lastPort++
		at = netip.AddrPortFrom(at.Addr(), n.lastPort)
	}
	if n.listeners[at] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &memListener{network: n, at: at, backlog: make(chan net.Conn, memBacklog), closed: make(chan struct{})}
	n.listeners[at] = l
	return l, nil
}

// Dial connects to a listener as a client in the listener's zone.
func (n *memNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.dialFrom(ctx, zoneOfAddress(address), address)
}

// dialFrom connects from a zone to a listener, or fails with ECONNREFUSED.
func (n *memNetwork) dialFrom(ctx context.Context, zone int, address string) (net.Conn, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	path := memPath{&n.wan, zone, zoneOfAddress(address)}
	if path.isCut() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	time.Sleep(memLatency + 2*path.delay())
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[at]
	if l == nil || l.paused || len(l.backlog) == memBacklog {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: syscall.ECONNREFUSED}
	}
	up, down, client := newMemStream(path), newMemStream(memPath{path.wan, path.to, path.from}), &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}
	l.backlog <- &memConn{in: up, out: down, local: l.Addr(), remote: client}
	return &memConn{in: down, out: up, local: client, remote: l.Addr()}, nil
}

type memListener struct {
	network *memNetwork
	at      netip.AddrPort
	backlog chan net.Conn
	closed  chan struct{}
	paused  bool // guarded by network.mu
}

func (l *memListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func (l *memListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *memListener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.network.listeners[l.at] != l {
		return net.ErrClosed
	}
	delete(l.network.listeners, l.at)
	close(l.closed)
	for {
		select {
		case c := <-l.backlog:
			_ = c.Close()
		default:
			return nil
		}
	}
}

func (l *memListener) Pause() { l.setPaused(true) }

func (l *memListener) Resume() error {
	l.setPaused(false)
	return nil
}

func (l *memListener) setPaused(paused bool) {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	l.paused = paused
}

func (l *memListener) IsPaused() bool {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	return l.paused
}

// memStream is one direction of a connection.
type memStream struct {
	path     memPath
	mu       sync.Mutex
	changed  *sync.Cond
	segments []memSegment
	unread   int

	readDeadline, writeDeadline time.Time
	readClosed, writeClosed     bool
}

// memSegment holds the bytes of one write. A segment without bytes ends the stream.
type memSegment struct {
	data    []byte
	arrives time.Time
}

func newMemStream(path memPath) *memStream {
	s := &memStream{path: path}
	s.changed = sync.NewCond(&s.mu)
	return s
}

// update changes the stream and wakes its reader and its writer.
func (s *memStream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// wait blocks until the stream changes, or until the first of the times that are not zero.
func (s *memStream) wait(times ...time.Time) {
	for _, at := range times {
		if !at.IsZero() {
			timer := time.AfterFunc(time.Until(at), func() { s.update(func() {}) })
			defer timer.Stop()
		}
	}
	s.changed.Wait()
}

func (s *memStream) push(data []byte) {
	s.segments = append(s.segments, memSegment{data, time.Now().Add(memLatency + s.path.delay())})
	s.path.countBytes(len(data))
	s.unread += len(data)
	s.changed.Broadcast()
}

func hasPassed(at time.Time) bool { return !at.IsZero() && !time.Now().Before(at) }

type memConn struct {
	in, out       *memStream
	local, remote net.Addr
}

func (c *memConn) Read(b []byte) (n int, err error) {
	s := c.in
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		var arrives time.Time
		if len(s.segments) > 0 {
			arrives = s.segments[0].arrives
		}
		switch {
		case s.readClosed:
			return 0, net.ErrClosed
		case hasPassed(s.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case !hasPassed(arrives):
			s.wait(arrives, s.readDeadline)
		case s.path.isCut():
			s.wait(time.Now().Add(memRetransmit), s.readDeadline)
		case len(s.segments[0].data) == 0:
			return 0, io.EOF
		default:
			for n < len(b) && len(s.segments) > 0 && len(s.segments[0].data) > 0 && hasPassed(s.segments[0].arrives) {
				first := &s.segments[0]
				copied := copy(b[n:], first.data)
				if n, first.data = n+copied, first.data[copied:]; len(first.data) == 0 {
					s.segments = s.segments[1:]
				}
			}
			s.unread -= n
			s.changed.Broadcast()
			return n, nil
		}
	}
}

func (c *memConn) Write(b []byte) (int, error) {
	s := c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		switch {
		case s.writeClosed:
			return 0, net.ErrClosed
		case s.readClosed && !s.path.isCut():
			return 0, syscall.EPIPE
		case hasPassed(s.writeDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case s.unread > memWindow:
			s.wait(s.writeDeadline)
		default:
			s.push(bytes.Clone(b))
			return len(b), nil
		}
	}
}

func (c *memConn) CloseWrite() error {
	c.out.update(func() {
		if !c.out.writeClosed {
			c.out.writeClosed = true
			c.out.push(nil)
		}
	})
	return nil
}

func (c *memConn) Close() error {
	c.in.update(func() { c.in.readClosed = true })
	return c.CloseWrite()
}

func (c *memConn) SetReadDeadline(at time.Time) error {
	c.in.update(func() { c.in.readDeadline = at })
	return nil
}

func (c *memConn) SetWriteDeadline(at time.Time) error {
	c.out.update(func() { c.out.writeDeadline = at })
	return nil
}

func (c *memConn) SetDeadline(at time.Time) error {
	c.in.update(func() { c.in.readDeadline = at })
	return c.SetWriteDeadline(at)
}

func (c *memConn) LocalAddr() net.Addr  { return c.local }
func (c *memConn) RemoteAddr() net.Addr { return c.remote }
