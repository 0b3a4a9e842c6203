package certs

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"unkai/internal/base/loglimit"
)

// handshakeTimeout is generous because a machine may be busy, and because MaxHandshakes already
// limits the cost of slow clients.
const handshakeTimeout = 30 * time.Second

// ListenerConfig configures a Listener.
type ListenerConfig struct {
	TLS *tls.Config
	// Optional also accepts plaintext connections.
	Optional bool
	// RequiresTLS, if set, makes an exception to Optional for a client's address.
	RequiresTLS func(client net.Addr) bool
	// MaxHandshakes limits concurrent handshakes. At the limit, the oldest one is aborted.
	MaxHandshakes int
	// PortName is the name of the port's flag, for log messages.
	PortName string
	Log      *slog.Logger
}

// Listener wraps a listener and returns each connection as a *tls.Conn after its handshake, or
// unwrapped if it is permitted plaintext. A slow handshake does not delay other connections.
type Listener struct {
	net.Listener
	cfg        ListenerConfig
	accepted   chan acceptResult
	closed     chan struct{} // Closed when the listener stops accepting
	markClosed func()
	wg         sync.WaitGroup
	failureLog loglimit.Limiter

	mu         sync.Mutex
	handshakes list.List // The net.Conns not yet returned by Accept, oldest first
}

type acceptResult struct {
	conn net.Conn
	elem *list.Element // In Listener.handshakes
	err  error
}

// NewListener wraps l with TLS and starts accepting.
func NewListener(l net.Listener, cfg ListenerConfig) *Listener {
	t := &Listener{Listener: l, cfg: cfg, accepted: make(chan acceptResult), closed: make(chan struct{})}
	t.markClosed = sync.OnceFunc(func() { close(t.closed) })
	t.wg.Go(t.acceptLoop)
	return t
}

// Accept returns the next connection whose handshake is complete.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.accepted:
		if a.err == nil {
			l.removeHandshake(a.elem) // Do this before the connection is served, or a new handshake could evict it.
		}
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close stops listening and closes the connections that Accept has not returned.
func (l *Listener) Close() error {
	l.markClosed()
	err := l.Listener.Close()
	l.wg.Wait()
	return err
}

func (l *Listener) acceptLoop() {
	defer l.markClosed()
	for {
		c, err := l.Listener.Accept()
		switch {
		case err == nil:
			l.startHandshake(c)
		case errors.Is(err, net.ErrClosed):
			l.mu.Lock()
			defer l.mu.Unlock()
			for e := l.handshakes.Front(); e != nil; e = e.Next() {
				_ = e.Value.(net.Conn).Close()
			}
			return
		default:
			select {
			case l.accepted <- acceptResult{err: err}: // the server backs off
			case <-l.closed:
			}
		}
	}
}

// startHandshake runs the handshake in a goroutine. At the limit, it first aborts the oldest one.
func (l *Listener) startHandshake(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.handshakes.Len() >= l.cfg.MaxHandshakes {
		_ = l.handshakes.Remove(l.handshakes.Front()).(net.Conn).Close()
	}
	elem := l.handshakes.PushBack(c)
	l.wg.Go(func() {
		ready, err := l.negotiateTLS(c)
		if err != nil {
			l.logHandshakeFailure(c, err)
			drainAndClose(c)
		} else {
			select {
			case l.accepted <- acceptResult{conn: ready, elem: elem}:
				return
			case <-l.closed:
				_ = c.Close()
			}
		}
		l.removeHandshake(elem)
	})
}

// removeHandshake removes a connection from l.handshakes, unless it was evicted already.
func (l *Listener) removeHandshake(elem *list.Element) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handshakes.Remove(elem)
}

func (l *Listener) negotiateTLS(c net.Conn) (net.Conn, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	isException := l.cfg.RequiresTLS != nil && l.cfg.RequiresTLS(c.RemoteAddr())
	if l.cfg.Optional && !isException {
		// A plain client may connect long before its first request. A TLS client does not.
		first, err := peekFirstByte(c)
		isPlaintext := err == nil && first != recordHandshake
		if isPlaintext || errors.Is(err, os.ErrDeadlineExceeded) {
			return c, c.SetDeadline(time.Time{})
		}
		if err != nil {
			return nil, err
		}
	}
	t := tls.Server(c, l.cfg.TLS)
	if err := t.HandshakeContext(context.Background()); err != nil {
		plain, ok := errors.AsType[tls.RecordHeaderError](err)
		if ok && plain.Conn != nil && slices.Contains(httpPrefixes, string(plain.RecordHeader[:])) {
			_, _ = io.WriteString(c, tlsRequiredResponse)
		}
		return nil, err
	}
	return t, c.SetDeadline(time.Time{})
}

// drainAndClose closes a connection so that the client receives the last response or alert. Closing
// with unread input would send a TCP reset, which can discard it.
func drainAndClose(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, c, maxDrainBytes) // Limited by the handshake deadline.
	}
	_ = c.Close()
}

// maxDrainBytes limits what drainAndClose reads from a client that keeps sending.
const maxDrainBytes = 64 << 10

// recordHandshake is the first byte of a TLS connection. No other supported protocol starts with
// it.
const recordHandshake = 0x16

// httpPrefixes are the first five bytes of plaintext HTTP requests.
var httpPrefixes = []string{"GET /", "HEAD ", "POST ", "PUT /", "DELET"}

const tlsRequiredResponse = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nUnkai-Error: tls_required\r\nConnection: close\r\n\r\nthis port speaks TLS: ask by https://\n"

// peekFirstByte waits for the first byte without consuming it.
func peekFirstByte(c net.Conn) (first byte, err error) {
	s, ok := c.(syscall.Conn)
	if !ok {
		return 0, errors.New("no socket")
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return 0, err
	}
	var b [1]byte
	var n int
	var recvErr error
	err = raw.Read(func(fd uintptr) bool {
		for {
			if n, _, recvErr = unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK); !errors.Is(recvErr, unix.EINTR) {
				return !errors.Is(recvErr, unix.EAGAIN)
			}
		}
	})
	if err = errors.Join(err, recvErr); err == nil && n == 0 {
		err = io.EOF
	}
	return b[0], err
}

// logHandshakeFailure logs a warning, except for port probes and recently logged errors.
func (l *Listener) logHandshakeFailure(c net.Conn, err error) {
	closedByClient := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET)
	closedByServer := errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded)
	if closedByClient || closedByServer {
		l.cfg.Log.Debug("connection closed during the TLS handshake",
			"port", l.cfg.PortName, "client", c.RemoteAddr(), "err", err)
		return
	}
	err = ExplainError(err)
	if _, ok := l.failureLog.Allow(err.Error(), time.Minute); ok {
		l.cfg.Log.Warn("TLS handshake with a client failed",
			"port", l.cfg.PortName, "client", c.RemoteAddr(), "err", err,
			"hint", "check that the client uses TLS, trusts this server's CA, and presents a certificate if one is required")
	}
}
