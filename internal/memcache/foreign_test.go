package memcache

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"unkai"
)

// journal is a log that can be read while it is written.
type journal struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.all.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.all.String()
}

// Clients of other protocols are left at the first line that tells, so that nothing in
// their requests is taken for a command. Any web page can have its readers' browsers send
// what it likes to a port of their own machine.
func TestOtherProtocolsRunNoCommands(t *testing.T) {
	for _, c := range []struct{ request, spoken, want string }{
		{"POST / HTTP/1.1\r\nHost: localhost:11211\r\nContent-Length: 11\r\n\r\nflush_all\r\n", "HTTP", ""},
		{"GET /a%20b?c HTTP/1.0 \r\n\r\nflush_all\r\n", "HTTP", ""},
		{"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nflush_all\r\n", "HTTP", ""},
		{"get / HTTP/1.1\r\nHost: localhost\r\n\r\nflush_all\r\n", "HTTP", "END\r\n"},
		{"delete / HTTP/1.1\r\nhost: localhost\r\n\r\nflush_all\r\n", "HTTP", badDelete + "\r\n"},
		{"*1\r\n$9\r\nflush_all\r\n", "Redis", ""},
		{"\x16\x03\x01\x02\x00\x01\nflush_all\r\n", "TLS", ""},
	} {
		var log journal
		h := open(t, func(cfg *Config) { cfg.Log = slog.New(slog.NewTextHandler(&log, nil)) })
		h.shelf.items["k"] = unkai.Item{Value: []byte("v"), CAS: 1}
		conn := h.dial(t)
		conn.send(c.request)
		conn.wantEnd(c.want)
		conn = h.dial(t)
		conn.send("get k\r\n")
		conn.want("VALUE k 0 1\r\nv\r\nEND\r\n")
		if !strings.Contains(log.String(), c.spoken) {
			t.Errorf("%q: the log says %q", c.request, log.String())
		}
	}
}

// What is no command and of no protocol is an error, as in memcached.
func TestNonsenseIsNoOtherProtocol(t *testing.T) {
	c := open(t, nil).dial(t)
	for _, line := range []string{"HTTP/1.1", "GET", "*", "*x 1", "\x16", "\x16x", "host", "x HTTP /"} {
		c.send(line + "\r\n")
		c.want("ERROR\r\n")
	}
}
