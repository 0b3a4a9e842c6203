package listen

import (
	"errors"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

type fixedPacer time.Duration

func (p fixedPacer) AcceptDelay() time.Duration { return time.Duration(p) }

func TestAcceptQueueIsShortOnlyDuringOverload(t *testing.T) {
	sockets, err := bindEachHost([]string{"127.0.0.1"}, 0)
	if err != nil {
		t.Fatal(err)
	}
	q := acceptQueue{listener: new(Listener), socket: sockets[0]}
	defer func() { _ = q.socket.Close() }()
	for _, c := range []struct{ delay, waited, want time.Duration }{
		{time.Second, 0, time.Second},
		{time.Second, maxAcceptWait, 0},
		{0, 0, 0},
	} {
		delay := c.delay
		q.checkedAt = time.Time{}
		q.queueTime = func(*net.TCPConn) time.Duration { return c.waited }
		SetPacer(q.listener, fixedPacer(delay))
		client, err := net.Dial("tcp", q.socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conn, got, err := q.accept()
		if err != nil || got != c.want {
			t.Fatalf("got a delay of %v and %v", got, err)
		}
		var info *unix.TCPInfo
		var keepAlive int
		err = errors.Join(
			controlSocket(q.socket, func(fd int) (err error) {
				info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
				return err
			}),
			controlSocket(conn.(*net.TCPConn), func(fd int) (err error) {
				keepAlive, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE)
				return err
			}),
			client.Close(),
			conn.Close(),
			q.socket.SetDeadline(time.Unix(1, 0)), // End the period of the short queue
		)
		if err != nil {
			t.Fatal(err)
		}
		if backlog := info.Sacked; (backlog == minBacklog) != (delay > 0) || keepAlive == 0 {
			t.Errorf("delay %v: backlog %d, keep-alive %d", delay, backlog, keepAlive)
		}
	}
}
