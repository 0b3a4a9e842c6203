package memcache

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// stageRecorder records the keys of each call. The operations of one call run concurrently.
type stageRecorder struct{ stages []string }

func (h *stageRecorder) Do(b *kv.Batch) {
	keys := ""
	for _, op := range b.Ops[len(b.Results):] {
		keys += string(op.Key)
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
	h.stages = append(h.stages, keys)
}

func serveOneConn(h frontend.Handler, nc net.Conn) {
	s := frontendtest.New(frontend.Config{
		Handler:     h,
		Now:         func() int64 { return testNow },
		Log:         slog.New(slog.DiscardHandler),
		MaxConns:    1,
		MaxValueLen: 100,
	})
	newConn(s, nc).serve()
}

func TestRepliesDoNotWaitForAllStages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		go serveOneConn(&slowHandler{latency: frontend.MaxReplyDelay}, server)
		go func() { _, _ = io.WriteString(client, strings.Repeat("incr a 1\r\ndelete b\r\n", 50)+"quit\r\n") }()
		start := time.Now()
		if _, err := client.Read(make([]byte, 1)); err != nil || time.Since(start) > 2*frontend.MaxReplyDelay {
			t.Errorf("the first reply took %v: %v", time.Since(start), err)
		}
		_, _ = io.Copy(io.Discard, client)
		_ = client.Close()
	})
}

func TestPipelineRunsInStages(t *testing.T) {
	text := strings.NewReplacer(";", "\r\n", "$", "0 0 1\r\nx").Replace
	binary := encodeRequests(
		frame{op: opSetQ, extras: noExtras, key: "a"},
		frame{op: opSetQ, extras: noExtras, key: "b"},
		frame{op: opDelete, key: "L"},
	)
	for name, tc := range map[string]struct{ send, want string }{
		"release":              {text("set a 0 0 1 noreply;x;delete L noreply;"), "a L"},
		"release by cas":       {text("set a $;cas L 0 -1 1 7;x;"), "a L"},
		"release by touch":     {text("set a $;touch L -1;"), "a L"},
		"release by decr":      {text("incr a 1;decr L 1;"), "a L"},
		"release behind a get": {text("gat 9 a;get b;delete L;"), "ab L"},
		"release after a read": {text("get a;delete L;"), "a L"},
		"delete, then release": {text("add L $;delete a;delete b;delete L;"), "L abL"}, // The hold orders the deletes
		"cas, then release":    {text("add L $;cas a 0 0 1 7;x;cas L 0 -1 1 7;x;"), "L aL"},
		"acquire":              {text("add L $;get a b;"), "L ab"},
		"acquire, then gat":    {text("add L $;gat 9 a;"), "L a"},
		"meta":                 {text("ms L 1 ME;x;mg a v;ms a 1 q;x;md b;md L C7;"), "L aa b L"},
		"meta vivify":          {text("mg L N30;mg a v;"), "L a"},
		"binary":               {binary, "ab L"},
		"gets and sets":        {text("get a;set b $;get c;touch d 9;set e $;"), "abcde"},
		"runs":                 {text("set a $;set b $;delete c;delete d;add e $;add f $;incr g 1;incr h 1;"), "ab cd ef gh"},
		"interrupted run":      {text("delete a;set b $;delete c;"), "ab c"},
		"one key":              {text("add a $;incr a 1;get a;delete a;get b;"), "aaaa b"},
		"extensions":           {text("extensions on;ms a 1;x;md b;"), "ab"},
	} {
		h := new(stageRecorder)
		client, server := net.Pipe() // Delivers the pipeline in one read
		go func() { _, _ = io.Copy(io.Discard, client) }()
		go func() {
			_, _ = io.WriteString(client, tc.send)
			_, _ = io.WriteString(client, " ") // Returns when the server has run the pipeline
			_ = client.Close()
		}()
		serveOneConn(h, server)
		if got := strings.Join(h.stages, " "); got != tc.want {
			t.Errorf("%s: got stages %q, want %q", name, got, tc.want)
		}
	}
}

// The failed write may still take effect, so the lock must stay.
func TestLockStaysAfterFailedNoreplyWrite(t *testing.T) {
	h := startFailingServer(t, nil)
	c := h.dial(t)
	c.send("set bad 0 0 1 noreply\r\nx\r\ndelete good noreply\r\n")
	c.wantThenEOF("")
	c = h.dial(t)
	c.send("get good\r\n")
	c.want("VALUE good 0 1\r\n1\r\nEND\r\n")
}
