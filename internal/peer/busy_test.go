package peer_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
)

// slow is a connection on which each write takes a while, so that always more waits.
type slow struct{ net.Conn }

func (s slow) Write(b []byte) (int, error) {
	time.Sleep(60 * time.Millisecond)
	return s.Conn.Write(b)
}

// A node that is asked without pause and answers nothing for a while, since its disk stands still,
// is there all the same: it says so when it is asked, whatever else waits to be sent.
func TestWhoIsAskedMuchAndAnswersLateIsAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		here, there := n.place("a"), n.place("b")
		disk := make(chan struct{})
		openAt(t, there, 2, map[peer.Kind]peer.Handler{peer.MsgReplica: serve(func(q *peer.Request) {
			go func() {
				<-disk
				q.Respond(nil)
			}()
		})})
		a := start(t, peer.Config{Listener: here, Self: 1, ClusterID: cluster(7), Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := here.dial(ctx, addr)
			return slow{c}, err
		}}, nil)
		a.SetAddr(2, "b")
		time.Sleep(time.Second)
		for range 300 {
			go func() { _, _ = ask(a, 2, peer.MsgReplica, "x", time.Minute) }()
			time.Sleep(10 * time.Millisecond)
		}
		if s := a.Stats(); s.Connects != 1 || s.Lost != 0 {
			t.Errorf("it was given up: %+v", s)
		}
		close(disk)
		time.Sleep(time.Second)
	})
}
