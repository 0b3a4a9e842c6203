package memcache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// startFailingServer starts a server on which every operation on the key "bad" fails.
func startFailingServer(t *testing.T, configure func(*frontend.Config)) *testServer {
	t.Helper()
	h := startServer(t, configure)
	h.handler.items["good"] = kv.Item{Value: []byte("1"), CAS: 1}
	h.handler.fail, h.handler.failKey = &kv.Result{Status: kv.Failed, Err: errors.New("no disk")}, "bad"
	return h
}

// Client libraries treat an error line in place of an item as a miss, so a failed read must look
// like an unreachable server.
func TestFailedReadClosesConnection(t *testing.T) {
	const good = "VALUE good 0 1\r\n1\r\n"
	h := startFailingServer(t, nil)
	for _, c := range []struct{ send, want string }{
		{"get bad\r\n", ""},
		{"get good bad good\r\n", good},
		{"gets bad good\r\n", ""},
		{"gat 0 good bad\r\n", good},
		{"gats 0 bad\r\n", ""},
		{"get" + strings.Repeat(" good", frontend.MaxOps+5) + " bad good\r\n", strings.Repeat(good, frontend.MaxOps+5)},
		{"mg bad v k O1\r\n", ""},
		{"mg good v q\r\nmg bad v q\r\nmg good v q\r\nmn\r\n", "VA 1\r\n1\r\n"},
		{"mg bad\r\n", ""},
		{"mg bad T30\r\n", ""},
		{"me bad\r\n", ""},
	} {
		conn := h.dial(t)
		conn.send(c.send + "mn\r\nget good\r\n")
		conn.wantThenEOF(c.want)
	}
	if s := frontendtest.ReadStats(h.Server); s.FailureCloses != 11 {
		t.Errorf("%d connections were closed for a failure", s.FailureCloses)
	}
}

// A noreply client does not expect an error line. It would skip the line or attribute it to another
// request.
func TestFailedNoreplyWriteClosesConnection(t *testing.T) {
	h := startFailingServer(t, func(c *frontend.Config) {
		c.Flush = func(context.Context, bulkdelete.FlushRequest) error { return errors.New("no quorum") }
	})
	for _, request := range []string{
		"set bad 0 0 1 noreply\r\nx\r\n", "cas bad 0 0 1 5 noreply\r\nx\r\n", "delete bad noreply\r\n", "incr bad 1 noreply\r\n",
		"touch bad 1 noreply\r\n", "ms bad 1 q\r\nx\r\n", "md bad q\r\n", "ma bad q\r\n", "flush_all noreply\r\n",
	} {
		c := h.dial(t)
		c.send("set good 0 0 1\r\n1\r\n" + request + "mn\r\n")
		c.wantThenEOF("STORED\r\n")
	}
}

func TestLaterBatchesDoNotRunAfterFailure(t *testing.T) {
	h := startFailingServer(t, nil)
	c := h.dial(t)
	c.send("get bad\r\nflush_all\r\n")
	c.wantThenEOF("")
	c = h.dial(t)
	c.send("get bad\r\n" + strings.Repeat("mn\r\n", frontend.MaxOps) + "delete good\r\n")
	c.wantThenEOF("")
	c = h.dial(t)
	c.send("get good\r\n")
	c.want("VALUE good 0 1\r\n1\r\nEND\r\n")
}

// Replies before a failure must arrive no matter how much input follows it. Closing a socket with
// unread input would reset the connection.
func TestRepliesBeforeAFailureArrive(t *testing.T) {
	h := startFailingServer(t, func(c *frontend.Config) { c.LingerTime = testTimeout }) // Outlasts a stall
	h.handler.items["big"] = kv.Item{Value: bytes.Repeat([]byte("b"), 1<<20), CAS: 1}
	c := h.dial(t)
	sent := make(chan error, 1)
	go func() {
		_, err := io.WriteString(c, "get big\r\nget bad\r\n"+strings.Repeat("get good\r\n", 1<<18))
		sent <- err
	}()
	got, err := io.ReadAll(c)
	if len(got) != 1<<20+len("VALUE big 0 1048576\r\n\r\nEND\r\n") || err != nil {
		t.Errorf("%d bytes and %v", len(got), err)
	}
	if err := <-sent; err != nil {
		t.Errorf("sending: %v", err)
	}
}

func TestFailureClosesAreLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	h := startFailingServer(t, func(c *frontend.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	for range 20 {
		c := h.dial(t)
		c.send("get bad\r\n")
		c.wantThenEOF("")
	}
	if err := h.Shutdown(t.Context()); err != nil { // Stops all writes to the log
		t.Fatal(err)
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "no disk") {
		t.Errorf("got log %s, want one line with the cause", got)
	}
}
