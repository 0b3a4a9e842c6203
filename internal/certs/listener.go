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
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// handshakeTime is how long a client may take until its connection is encrypted: ListenerConfig.Most
// bounds how many do, and a machine may be busy.
const handshakeTime = 30 * time.Second

// ListenerConfig says how a Listener talks.
type ListenerConfig struct {
	TLS *tls.Config
	// Optional lets those in, too, who do not begin with TLS, as they are.
	Optional bool
	// MaxHandshakes is how many handshakes may be under way. For one more, the oldest is ended.
	MaxHandshakes int
	// PortName names the flag with the address, for the log.
	PortName string
	Log      *slog.Logger
}

// Listener gives out the connections of another listener when they are encrypted, as
// *tls.Conn. A slow handshake does not delay other connections.
type Listener struct {
	net.Listener
	cfg      ListenerConfig
	accepted chan accepted
	ended    chan struct{} // nothing is accepted any more
	end      func()
	running  sync.WaitGroup

	mu       sync.Mutex
	underWay list.List            // of net.Conn, the oldest first
	said     map[string]time.Time // what the log was told, and when
}

type accepted struct {
	conn  net.Conn
	place *list.Element // in underWay
	err   error
}

// NewListener has the connections of l encrypted.
func NewListener(l net.Listener, cfg ListenerConfig) *Listener {
	t := &Listener{Listener: l, cfg: cfg, accepted: make(chan accepted), ended: make(chan struct{}), said: map[string]time.Time{}}
	t.end = sync.OnceFunc(func() { close(t.ended) })
	t.running.Go(t.accept)
	return t
}

// Accept gives the next connection that is ready.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.accepted:
		if a.err == nil {
			l.leave(a.place) // before it is served: else it could still be ended to make room
		}
		return a.conn, a.err
	case <-l.ended:
		return nil, net.ErrClosed
	}
}

// Close stops listening, and ends the connections that nobody has accepted.
func (l *Listener) Close() error {
	l.end()
	err := l.Listener.Close()
	l.running.Wait()
	return err
}

func (l *Listener) accept() {
	defer l.end()
	for {
		c, err := l.Listener.Accept()
		switch {
		case err == nil:
			l.begin(c)
		case errors.Is(err, net.ErrClosed):
			l.mu.Lock()
			defer l.mu.Unlock()
			for e := l.underWay.Front(); e != nil; e = e.Next() {
				_ = e.Value.(net.Conn).Close()
			}
			return
		default:
			select {
			case l.accepted <- accepted{err: err}: // the server backs off
			case <-l.ended:
			}
		}
	}
}

// begin has a connection encrypted, in the place of the oldest when there are too many.
func (l *Listener) begin(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.underWay.Len() >= l.cfg.MaxHandshakes {
		_ = l.underWay.Remove(l.underWay.Front()).(net.Conn).Close()
	}
	place := l.underWay.PushBack(c)
	l.running.Go(func() {
		ready, err := l.encrypt(c)
		if err != nil {
			l.refused(c, err)
			part(c)
		} else {
			select {
			case l.accepted <- accepted{conn: ready, place: place}:
				return
			case <-l.ended:
				_ = c.Close()
			}
		}
		l.leave(place)
	})
}

// leave takes a connection from those under way, if it is still among them.
func (l *Listener) leave(place *list.Element) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.underWay.Remove(place)
}

func (l *Listener) encrypt(c net.Conn) (net.Conn, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTime)); err != nil {
		return nil, err
	}
	if l.cfg.Optional {
		// A plain client may connect long before its first request. A TLS client does not.
		first, err := peek(c)
		if errors.Is(err, os.ErrDeadlineExceeded) || err == nil && first != recordHandshake {
			return c, c.SetDeadline(time.Time{})
		}
		if err != nil {
			return nil, err
		}
	}
	t := tls.Server(c, l.cfg.TLS)
	if err := t.HandshakeContext(context.Background()); err != nil {
		var plain tls.RecordHeaderError
		if errors.As(err, &plain) && plain.Conn != nil && slices.Contains(methods, string(plain.RecordHeader[:])) {
			_, _ = io.WriteString(c, askByTLS)
		}
		return nil, err
	}
	return t, c.SetDeadline(time.Time{})
}

// part ends a connection so that the other side hears what it was told last: what it has sent,
// and nobody has read, would have the system forget that.
func part(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, c, maxUnread) // until the deadline of the handshake at most
	}
	_ = c.Close()
}

const maxUnread = 64 << 10

// recordHandshake is the first byte of TLS, and of no other protocol here.
const recordHandshake = 0x16

// methods are how requests by PortHTTP begin.
var methods = []string{"GET /", "HEAD ", "POST ", "PUT /", "DELET"}

// TLSRequiredMessage is the response to plain PortHTTP on a TLS port. It must not change: the CLI of
// releases up to 24ab650 looks for it.
const TLSRequiredMessage = "this port speaks TLS: ask by https://"

const askByTLS = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nUnkai-Error: tls_required\r\nConnection: close\r\n\r\n" + TLSRequiredMessage + "\n"

// peek waits for the first byte, and leaves it where it is.
func peek(c net.Conn) (first byte, err error) {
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
	var got error
	err = raw.Read(func(fd uintptr) bool {
		for {
			if n, _, got = unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK); !errors.Is(got, unix.EINTR) {
				return !errors.Is(got, unix.EAGAIN)
			}
		}
	})
	if err = errors.Join(err, got); err == nil && n == 0 {
		err = io.EOF
	}
	return b[0], err
}

const (
	// sayAgain is after what time the log says again why somebody was refused.
	sayAgain = time.Minute
	maxSaid  = 64
)

// refused logs a failed handshake, except for port probes and recently logged errors.
func (l *Listener) refused(c net.Conn, err error) {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, syscall.ECONNRESET) {
		l.cfg.Log.Debug("connection closed during the TLS handshake", "port", l.cfg.PortName, "client", c.RemoteAddr(), "err", err)
		return
	}
	err = ExplainError(err)
	text, now := strings.ToValidUTF8(err.Error(), "?"), time.Now()
	l.mu.Lock()
	at, told := l.said[text]
	told = told && now.Sub(at) < sayAgain
	if !told {
		if len(l.said) >= maxSaid {
			clear(l.said)
		}
		l.said[text] = now
	}
	l.mu.Unlock()
	if !told {
		l.cfg.Log.Warn("TLS handshake with a client failed", "port", l.cfg.PortName, "client", c.RemoteAddr(), "err", err,
			"hint", "check that the client uses TLS, trusts this server's CA, and presents a certificate if one is required")
	}
}
