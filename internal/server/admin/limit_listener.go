package admin

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
)

// limitListener limits the number of open connections. At the limit, it closes the longest-idle
// keep-alive connection to admit a new one; HTTP clients handle that. If no connection is idle, the
// new one waits.
type limitListener struct {
	net.Listener
	limit int

	mu      sync.Mutex
	changed sync.Cond  // Signaled when a field below changes
	open    int        // Connections that hold a slot
	idle    []net.Conn // Keep-alive connections, longest idle first
	evicted []net.Conn // Closed by Accept but not yet reported closed; not counted in open
	closed  bool
}

func newLimitListener(inner net.Listener, limit int) *limitListener {
	l := &limitListener{Listener: inner, limit: limit}
	l.changed.L = &l.mu
	return l
}

// Accept waits for a connection and then for a free slot.
func (l *limitListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.open >= l.limit && !l.closed {
		if len(l.idle) == 0 {
			l.changed.Wait()
			continue
		}
		oldest := l.idle[0]
		l.idle = l.idle[1:]
		l.evicted = append(l.evicted, oldest)
		l.open--
		l.mu.Unlock()
		if t, ok := oldest.(*tls.Conn); ok {
			oldest = t.NetConn() // Closing TLS sends an alert, which blocks if the client is not reading.
		}
		_ = oldest.Close()
		l.mu.Lock()
	}
	if l.closed {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	l.open++
	return c, nil
}

func (l *limitListener) updateState(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	l.changed.Broadcast()
}

// onConnState is the http.Server.ConnState hook. It tracks idle connections and frees slots.
func (l *limitListener) onConnState(c net.Conn, state http.ConnState) {
	l.updateState(func() {
		l.idle = slices.DeleteFunc(l.idle, func(other net.Conn) bool { return other == c })
		switch state {
		case http.StateIdle:
			if !slices.Contains(l.evicted, c) { // A request can finish after its connection was evicted.
				l.idle = append(l.idle, c)
			}
		case http.StateClosed, http.StateHijacked:
			if at := slices.Index(l.evicted, c); at >= 0 {
				l.evicted = slices.Delete(l.evicted, at, at+1)
			} else {
				l.open--
			}
		}
	})
}

func (l *limitListener) Close() error {
	l.updateState(func() { l.closed = true })
	return l.Listener.Close()
}
