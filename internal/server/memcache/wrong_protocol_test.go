package memcache

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *syncBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(b)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.String()
}

// The connection closes at the first line that reveals another protocol, so the rest of the request
// never runs as commands. Any web page can make a browser send such a request to localhost.
func TestOtherProtocolsRunNoCommands(t *testing.T) {
	for _, c := range []struct{ request, protocol, want string }{
		{"POST / HTTP/1.1\r\nHost: localhost:11211\r\nContent-Length: 11\r\n\r\nflush_all\r\n", "HTTP", ""},
		{"GET /a%20b?c HTTP/1.0 \r\n\r\nflush_all\r\n", "HTTP", ""},
		{"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nflush_all\r\n", "HTTP", ""},
		{"get / HTTP/1.1\r\nHost: localhost\r\n\r\nflush_all\r\n", "HTTP", "END\r\n"},
		{"delete / HTTP/1.1\r\nhost: localhost\r\n\r\nflush_all\r\n", "HTTP", badDelete + "\r\n"},
		{"*1\r\n$9\r\nflush_all\r\n", "Redis", ""},
		{"\x16\x03\x01\x02\x00\x01\nflush_all\r\n", "TLS", ""},
	} {
		var log syncBuffer
		h := startServer(t, func(cfg *frontend.Config) { cfg.Log = slog.New(slog.NewTextHandler(&log, nil)) })
		h.handler.items["k"] = kv.Item{Value: []byte("v"), CAS: 1}
		conn := h.dial(t)
		conn.send(c.request)
		conn.wantThenEOF(c.want)
		conn = h.dial(t)
		conn.send("get k\r\n")
		conn.want("VALUE k 0 1\r\nv\r\nEND\r\n")
		if !strings.Contains(log.String(), c.protocol) {
			t.Errorf("%q: got log %q", c.request, log.String())
		}
	}
}

// A line that matches no command and no other protocol gets ERROR, as in memcached.
func TestUnknownCommandKeepsConnectionOpen(t *testing.T) {
	c := startServer(t, nil).dial(t)
	for _, line := range []string{"HTTP/1.1", "GET", "*", "*x 1", "\x16", "\x16x", "host", "x HTTP /"} {
		c.send(line + "\r\n")
		c.want("ERROR\r\n")
	}
}
