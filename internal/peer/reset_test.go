package peer_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/peer"
)

// A killed node may reset its connections right after its last frame. The reader must detect that
// without waiting for a later ping to fail.
func TestResetAfterFrameClosesConnection(t *testing.T) {
	var log logBuffer
	b, addr := startOnLoopback(t, 2, func(cfg *peer.Config, p *peer.Transport) {
		cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		if p != nil {
			p.Handle(peer.MsgOperations, handlerFunc(func(*peer.Request) {})) // Never responds
		}
	})
	var dialled atomic.Pointer[net.TCPConn]
	a, _ := startOnLoopback(t, 1, func(cfg *peer.Config, _ *peer.Transport) {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			var d net.Dialer
			c, err := d.DialContext(ctx, "tcp", addr)
			if err == nil {
				dialled.Store(c.(*net.TCPConn))
			}
			return c, err
		}
	})
	for range 50 {
		a.SetAddr(2, addr)
		waitFor(t, "a connection", func() bool { return a.IsAlive(2) && b.Stats().IncomingConns == 1 })
		w := newWaiter(200)
		w.call.Kind = peer.MsgOperations
		c := dialled.Load()
		if err := c.SetLinger(0); err != nil {
			t.Fatal(err)
		}
		a.Call(2, &w.call)
		_ = c.Close()
		<-w.done
		a.SetAddr(2, "")
		waitFor(t, "the connection to close", func() bool { return b.Stats().IncomingConns == 0 })
	}
	waitFor(t, "the last log entry", func() bool { return log.lines() >= 50 })
	if err := b.Close(); err != nil { // Stops all writes to the log
		t.Error(err)
	}
	text := log.b.String()
	if n := strings.Count(text, "read: connection reset") + strings.Count(text, "recvmsg: connection reset"); n != 50 {
		t.Errorf("the reader detected %d of 50 resets: %s", n, text)
	}
}
