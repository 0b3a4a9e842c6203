package peer_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"unkai/internal/peer"
)

// A node that is killed may reset its connections right behind what it has sent. Who reads hears of
// that, and not only who writes to it later, to ask whether it is there.
func TestAResetBehindAFrameEndsTheConnection(t *testing.T) {
	var log bytes.Buffer
	b, addr := open(t, 2, func(cfg *peer.Config, p *peer.Transport) {
		cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		if p != nil {
			p.Handle(peer.MsgOperations, serve(func(*peer.Request) {})) // answered later, if ever
		}
	})
	var dialled atomic.Pointer[net.TCPConn]
	a, _ := open(t, 1, func(cfg *peer.Config, _ *peer.Transport) {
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
		until(t, "a connection", func() bool { return a.IsAlive(2) && b.Stats().IncomingConns == 1 })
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
		until(t, "its end", func() bool { return b.Stats().IncomingConns == 0 })
	}
	if err := b.Close(); err != nil { // the log is complete
		t.Error(err)
	}
	if n := bytes.Count(log.Bytes(), []byte("read: connection reset")) + bytes.Count(log.Bytes(), []byte("recvmsg: connection reset")); n != 50 {
		t.Errorf("%d of 50 ended at once: %s", n, log.Bytes())
	}
}
