package peer_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
)

// slowConn delays each write, so that the send queue is never empty.
type slowConn struct{ net.Conn }

func (s slowConn) Write(b []byte) (int, error) {
	time.Sleep(60 * time.Millisecond)
	return s.Conn.Write(b)
}

// A node with a stalled disk sends no responses, but it stays alive because it responds to pings.
// Pings must be sent even while other frames are queued.
func TestBusyNodeWithSlowResponsesStaysAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		local, remote := n.addHost("a"), n.addHost("b")
		disk := make(chan struct{})
		startOnHost(t, remote, 2, map[peer.Kind]peer.Handler{peer.MsgReplica: handlerFunc(func(req *peer.Request) {
			go func() {
				<-disk
				req.Respond(nil)
			}()
		})})
		a := startTransport(t, peer.Config{Listener: local, Self: 1, ClusterID: cluster(7), Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := local.dial(ctx, addr)
			return slowConn{c}, err
		}}, nil)
		a.SetAddr(2, "b")
		time.Sleep(time.Second)
		for range 300 {
			go func() { _, _ = callSync(a, 2, peer.MsgReplica, "x", time.Minute) }()
			time.Sleep(10 * time.Millisecond)
		}
		if s := a.Stats(); s.Connects != 1 || s.Lost != 0 {
			t.Errorf("the connection was dropped: %+v", s)
		}
		close(disk)
		time.Sleep(time.Second)
	})
}
