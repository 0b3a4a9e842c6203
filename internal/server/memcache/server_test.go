package memcache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"unkai/internal/base/account"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testNow = 1_700_000_000_000

// testTimeout is generous because CI machines are slow. Only failing tests reach it.
const testTimeout = time.Minute

// mapHandler is a Handler that applies the real command logic to a map.
type mapHandler struct {
	mu      sync.Mutex
	items   map[string]kv.Item
	cas     uint64
	fail    *kv.Result // If set, the result for failKey, or for all keys if failKey is ""
	failKey string
	panic   bool
}

func (s *mapHandler) Do(b *kv.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.panic {
		panic("the handler is broken")
	}
	for len(b.Results) < len(b.Ops) {
		op := &b.Ops[len(b.Results)]
		if s.fail != nil && (s.failKey == "" || s.failKey == string(op.Key)) {
			b.Results = append(b.Results, *s.fail)
			continue
		}
		s.cas++
		out, _ := command.Env{Now: testNow, CAS: s.cas, MaxValueLen: 1 << 20}.Apply(s.items[string(op.Key)], op, nil)
		if out.Changed {
			it := out.Item
			it.Value = bytes.Clone(it.Value)
			if s.items[string(op.Key)] = it; !it.Exists() {
				delete(s.items, string(op.Key))
			}
		}
		start := len(b.Values)
		if op.Kind == kv.Get && !op.NoValue {
			b.Values = append(b.Values, out.Result.Item.Value...)
		}
		out.Result.Item.Value = b.Values[start:len(b.Values):len(b.Values)]
		b.Results = append(b.Results, out.Result)
		if len(b.Values) >= maxBatchValueBytes {
			return
		}
	}
}

type testServer struct {
	*frontend.Server
	handler *mapHandler
	addr    string
}

func startServer(t testing.TB, configure func(*frontend.Config)) *testServer {
	t.Helper()
	h := &testServer{handler: &mapHandler{items: map[string]kv.Item{}}}
	c := frontend.Config{
		Handler: h.handler, Now: func() int64 { return testNow }, Log: slog.New(slog.DiscardHandler),
		Version: "test", MaxConns: 100, MaxValueLen: 1 << 20,
		Flush: func(context.Context, bulkdelete.FlushRequest) error {
			h.handler.mu.Lock()
			clear(h.handler.items)
			h.handler.mu.Unlock()
			return nil
		},
		Stats: func(section string) ([]frontend.Stat, bool) {
			return []frontend.Stat{{Name: "section", Value: section}}, section != "none"
		},
	}
	if configure != nil {
		configure(&c)
	}
	h.Server = frontendtest.New(c)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h.addr = ln.Addr().String()
	served := make(chan error, 1)
	go func() { served <- h.Serve(ln, New(h.Server)) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		if err := errors.Join(h.Shutdown(ctx), <-served); err != nil {
			t.Error(err)
		}
		if n := frontendtest.ReadStats(h.Server).BufferBytes; n != 0 {
			t.Errorf("%d bytes of buffers were not given back", n)
		}
	})
	return h
}

type client struct {
	net.Conn
	t testing.TB
}

func (h *testServer) dial(t testing.TB) *client {
	t.Helper()
	c, err := net.Dial("tcp", h.addr)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &client{c, t}
}

func (c *client) send(s string) {
	c.t.Helper()
	if _, err := io.WriteString(c, s); err != nil {
		c.t.Fatal(err)
	}
}

// want reads len(s) bytes and checks that they equal s.
func (c *client) want(s string) {
	c.t.Helper()
	got := make([]byte, len(s))
	n, err := io.ReadFull(c, got)
	if string(got[:n]) != s {
		c.t.Fatalf("got %q (%v), want %q", truncate(string(got[:n])), err, truncate(s))
	}
}

func truncate(s string) string { return s[:min(len(s), 300)] }

// wantThenEOF reads until the server closes the connection and checks that it got s.
func (c *client) wantThenEOF(s string) {
	c.t.Helper()
	got, err := io.ReadAll(c)
	if errors.Is(err, os.ErrDeadlineExceeded) || string(got) != s && (s != "" || err == nil) {
		c.t.Fatalf("got %q (%v), want %q and the end", truncate(string(got)), err, truncate(s))
	}
}

func TestRepliesKeepTheirOrder(t *testing.T) {
	c := startServer(t, nil).dial(t)
	c.send("set a 0 0 1\r\nx\r\nversion\r\nget a\r\nset n 0 0 1 noreply\r\n5\r\nincr n 1\r\nflush_all\r\nget a\r\nmn\r\nbogus\r\nmg b\r\nstats none\r\ndelete a\r\n")
	c.want("STORED\r\nVERSION 1.6.18\r\nVALUE a 0 1\r\nx\r\nEND\r\n6\r\nOK\r\nEND\r\nMN\r\nERROR\r\nEN\r\nERROR\r\nNOT_FOUND\r\n")
}

func TestByteByByte(t *testing.T) {
	c := startServer(t, nil).dial(t)
	for _, b := range []byte("set k 7 0 5\r\nhello\r\nget k\r\n") {
		c.send(string(b))
	}
	c.want("STORED\r\nVALUE k 7 5\r\nhello\r\nEND\r\n")
}

func TestManyKeysInOneGet(t *testing.T) {
	c := startServer(t, nil).dial(t)
	var request, want strings.Builder
	request.WriteString("gets")
	for i := range 3000 {
		c.send(fmt.Sprintf("set k%d 0 0 1 noreply\r\nx\r\n", i))
		fmt.Fprintf(&request, " k%d", i)
		fmt.Fprintf(&want, "VALUE k%d 0 1 %d\r\nx\r\n", i, i+1)
	}
	c.send(request.String() + "\r\nversion\r\n")
	c.want(want.String() + "END\r\nVERSION 1.6.18\r\n")
}

// Web frameworks request all their keys in one line, and memcached sets no limit.
func TestManyLongKeysInOneGet(t *testing.T) {
	h := startServer(t, nil)
	const n = 15_000
	var request, want strings.Builder
	request.WriteString("gats 0")
	for i := range n {
		key := fmt.Sprintf("%0*d", kv.MaxKeyLen, i)
		request.WriteString(" " + key)
		if i%1000 == 0 || i == n-1 {
			h.handler.items[key] = kv.Item{Value: []byte("v"), CAS: 7}
			want.WriteString("VALUE " + key + " 0 1 7\r\nv\r\n")
		}
	}
	c := h.dial(t)
	c.send(request.String() + "\r\nversion\r\n")
	c.want(want.String() + "END\r\nVERSION 1.6.18\r\n")
}

func TestRejectedValueAffectsOnlyItsRequest(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.MaxValueLen = 1000 })
	c := h.dial(t)
	big := strings.Repeat("x", 5000)
	c.send("set k 0 0 1\r\na\r\n")
	c.want("STORED\r\n")
	c.send("set k 0 0 5000\r\n" + big + "\r\nset k 0 0 5000 noreply\r\n" + big + "\r\nms k 5000 q\r\n" + big + "\r\nget k\r\n")
	c.want(tooLarge + "\r\n" + tooLarge + "\r\nVALUE k 0 1\r\na\r\nEND\r\n")
}

func TestLargeValues(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.MaxValueLen = 4 << 20 })
	c := h.dial(t)
	for _, n := range []int{frontend.SmallBuffer - 20, frontend.SmallBuffer, frontend.SmallBuffer + 1, 1 << 20, 3<<20 + 7} {
		value := strings.Repeat("v", n)
		c.send(fmt.Sprintf("set k 0 0 %d\r\n%s\r\nget k\r\n", n, value))
		c.want(fmt.Sprintf("STORED\r\nVALUE k 0 %d\r\n%s\r\nEND\r\n", n, value))
	}
}

func TestLargeMultiGetReply(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	value := func(i int) string { return strings.Repeat(string(rune('a'+i)), 200_000) }
	for i := range 10 {
		c.send(fmt.Sprintf("set k%d 0 0 200000 noreply\r\n%s\r\n", i, value(i)))
	}
	c.send("get k0 k1 k2 k3 k4 k5 k6 k7 k8 k9\r\n")
	for i := range 10 {
		c.want(fmt.Sprintf("VALUE k%d 0 200000\r\n%s\r\n", i, value(i)))
	}
	c.want("END\r\n")
}

// An exhausted buffer budget rejects the value but keeps the connection open.
func TestBuffersAreBounded(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.Memory = account.New(100_000) })
	c := h.dial(t)
	value := strings.Repeat("v", 200_000)
	c.send(fmt.Sprintf("set k 0 0 %d\r\n%s\r\nset k 0 0 1\r\nx\r\n", len(value), value))
	c.want("SERVER_ERROR out of memory storing object\r\nSTORED\r\n")
	// A client that only declares a large value holds no more than a small buffer.
	for range 20 {
		h.dial(t).send("set k 0 0 1000000\r\nx")
	}
	c.send("set k 0 0 30000\r\n" + value[:30000] + "\r\n")
	c.want("STORED\r\n")
}

func TestOverlongLineClosesConnection(t *testing.T) {
	h := startServer(t, nil)
	for _, s := range []string{strings.Repeat("x", 5000), "set " + strings.Repeat("x", 5000), "get " + strings.Repeat("x ", maxKeysLine/2)} {
		c := h.dial(t)
		go func() { _, _ = io.WriteString(c, s) }() // The server may close during the write
		c.wantThenEOF("")
	}
	c := h.dial(t)
	c.send("version\r\n")
	c.want("VERSION 1.6.18\r\n")
}

func TestTooManyConnections(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.MaxConns = 2 })
	a, b := h.dial(t), h.dial(t)
	for _, c := range []*client{a, b} {
		c.send("version\r\n")
		c.want("VERSION 1.6.18\r\n")
	}
	h.dial(t).wantThenEOF("") // No error line, which a client could treat as a miss
	a.send("quit\r\n")
	a.wantThenEOF("")
	for { // The slot is free once the server has removed the connection
		c := h.dial(t)
		c.send("version\r\n")
		got := make([]byte, 7)
		if _, err := io.ReadFull(c, got); err == nil && string(got) == "VERSION" {
			break
		}
	}
	if frontendtest.ReadStats(h.Server).RejectedConnections == 0 {
		t.Error("no rejection was counted")
	}
}

func TestShutdownClosesIdleAndPartialConnections(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	c.send("set k 0 0 1\r\nx\r\n")
	c.want("STORED\r\n")
	partial := h.dial(t)
	partial.send("mn\r\nset k 0 0 5\r\nab")
	partial.want("MN\r\n") // The server has accepted the connection
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := h.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	c.wantThenEOF("")
	partial.wantThenEOF("")
}

type fakeFullError string

func (s fakeFullError) Error() string        { return "no" }
func (s fakeFullError) MemcacheText() string { return string(s) }

func TestFailureRepliesStateTheOutcome(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	for _, f := range []struct {
		res  kv.Result
		want string
	}{
		{kv.Result{Status: kv.Failed, Err: errors.New("a\r\nb")}, "SERVER_ERROR not applied: a  b\r\n"},
		{kv.Result{Status: kv.InDoubt, Err: errors.New("c")}, "SERVER_ERROR in doubt: c\r\n"},
		{kv.Result{Status: kv.Failed, Err: fmt.Errorf("x: %w", fakeFullError("out of memory"))}, "SERVER_ERROR out of memory\r\n"},
		{kv.Result{Status: kv.InDoubt, Err: fmt.Errorf("x: %w", fakeFullError("out of memory"))}, "SERVER_ERROR in doubt: x: no\r\n"},
	} {
		h.handler.mu.Lock()
		h.handler.fail = &f.res
		h.handler.mu.Unlock()
		c.send("set k 0 0 1\r\nx\r\nmd k\r\nincr k 1\r\n")
		c.want(f.want + f.want + f.want)
	}
	c.send("version\r\n")
	c.want("VERSION 1.6.18\r\n")
	if s := frontendtest.ReadStats(h.Server); s.Failures != 12 || s.InDoubt != 6 {
		t.Errorf("%d failures, %d of them in doubt", s.Failures, s.InDoubt)
	}
	n := frontendtest.ReadStats(h.Server).Commands
	if n["delete_misses"]+n["incr_misses"] != 0 {
		t.Errorf("a failure counts as a miss: %v", n)
	}
}

func TestCountsAndReset(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	c.send("set k 0 0 1\r\nx\r\nget k\r\nget no\r\ncas k 0 0 1 99\r\ny\r\nversion\r\n")
	c.want("STORED\r\nVALUE k 0 1\r\nx\r\nEND\r\nEND\r\nEXISTS\r\nVERSION 1.6.18\r\n")
	c.send("version\r\n") // Counters are published by the time the next request has its reply
	c.want("VERSION 1.6.18\r\n")
	n := frontendtest.ReadStats(h.Server).Commands
	if n["cmd_set"] != 2 || n["get_hits"] != 1 || n["get_misses"] != 1 || n["cas_badval"] != 1 || n["bytes_read"] == 0 {
		t.Errorf("%v", n)
	}
	c.send("set k 0 -1 1\r\nx\r\ntouch k 1\r\nset k 0 -1 1\r\nx\r\nmg k N30 t\r\nset k 0 -1 1\r\nx\r\nincr k 1\r\n")
	c.want("STORED\r\nNOT_FOUND\r\nSTORED\r\nHD t30 W\r\nSTORED\r\nNOT_FOUND\r\n")
	c.send("set k 0 -1 1\r\nx\r\nget k k k\r\nset k 0 -1 1\r\nx\r\nmg k t N30\r\nget k\r\nversion\r\n")
	c.want("STORED\r\nEND\r\nSTORED\r\nHD t-1 W\r\nVALUE k 0 0\r\n\r\nEND\r\nVERSION 1.6.18\r\n")
	c.send("version\r\n")
	c.want("VERSION 1.6.18\r\n")
	if n := frontendtest.ReadStats(h.Server).Commands["get_expired"]; n != 4 {
		t.Errorf("got get_expired %d, want 4", n)
	}
	c.send("stats reset\r\n")
	c.want("RESET\r\n")
	if n := frontendtest.ReadStats(h.Server).Commands; n["cmd_set"] != 0 {
		t.Errorf("%v after a reset", n)
	}
}

// cmd_meta counts all meta operations and no others.
func TestMetaCommandsAreCounted(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	c.send("set k 0 0 1\r\n1\r\nget k\r\nincr k 1\r\ndelete k\r\n")
	c.want("STORED\r\nVALUE k 0 1\r\n1\r\nEND\r\n2\r\nDELETED\r\n")
	c.send("ms k 1\r\n1\r\nms k 1 q\r\n2\r\nma k\r\nmg k\r\nmg no q\r\nmd k\r\nmg k !\r\nmn\r\n")
	c.want("HD\r\nHD\r\nHD\r\nHD\r\nCLIENT_ERROR invalid flag\r\nMN\r\n")
	c.send("version\r\n")
	c.want("VERSION 1.6.18\r\n")
	if n := frontendtest.ReadStats(h.Server).Commands["cmd_meta"]; n != 6 {
		t.Errorf("got cmd_meta %d, want 6", n)
	}
}

func TestRequestFollowedByEOFGetsReply(t *testing.T) {
	h := startServer(t, nil)
	for range 50 {
		c := h.dial(t)
		c.send("get k\r\n")
		if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		c.wantThenEOF("END\r\n")
	}
}

// A client that does not read blocks no other client, and gets all its replies once it reads.
func TestSlowReaderDoesNotBlockOtherClients(t *testing.T) {
	h := startServer(t, nil)
	value := strings.Repeat("v", 4000) // Small enough for the reply queue
	slow, quick := h.dial(t), h.dial(t)
	quick.send(fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", len(value), value))
	quick.want("STORED\r\n")
	const requests = 4000 // More than the socket buffers hold
	reply := fmt.Sprintf("VALUE k 0 %d\r\n%s\r\nEND\r\n", len(value), value)
	for range requests {
		slow.send("get k\r\n")
		quick.send("get k\r\n")
		quick.want(reply)
	}
	for range requests {
		slow.want(reply)
	}
}

// The limits of package frontend that clients can observe.
const (
	flushThreshold     = 64 << 10
	maxBatchValueBytes = 256 << 10
	readTimeout        = time.Minute
	drainIdleTime      = 100 * time.Millisecond
	drainTimeout       = 2 * time.Second
	finalReadTimeout   = 10 * time.Millisecond
	forceCloseTimeout  = time.Second
	gatherWait         = time.Millisecond
)

func newConn(s *frontend.Server, nc net.Conn) *conn { return New(s)(frontendtest.Admit(s, nc)).(*conn) }

func (c *conn) serve() { c.Serve(c) }

// Unread input makes the kernel reset the connection, which discards whatever it has not sent yet.
func TestRepliesPrecedeCloseWithUnreadInput(t *testing.T) {
	c := startServer(t, nil).dial(t)
	c.send("set k 0 0 1\r\n1\r\nquit\r\n" + strings.Repeat("x", 30_000))
	c.want("STORED\r\n")
}
