package listen

import (
	"errors"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// fixedPacer paces with its delay, unless that is 0.
type fixedPacer struct {
	delay             time.Duration
	areClientsWaiting bool // The argument of the last call
}

func (p *fixedPacer) PaceAccept(areClientsWaiting bool) (time.Duration, bool) {
	p.areClientsWaiting = areClientsWaiting
	return p.delay, p.delay > 0
}

func TestAcceptQueueIsShortOnlyDuringOverload(t *testing.T) {
	sockets, err := bindEachHost([]string{"127.0.0.1"}, 0)
	if err != nil {
		t.Fatal(err)
	}
	q := acceptQueue{listener: new(Listener), socket: sockets[0]}
	defer func() { _ = q.socket.Close() }()
	for _, c := range []struct{ delay, waited, want time.Duration }{
		{time.Second, 0, time.Second},
		{time.Second, waitCheckInterval, time.Second},
		{time.Second, maxAcceptWait, 0},
		{0, 0, 0},
	} {
		delay := c.delay
		q.checkedAt = time.Time{}
		q.queueTime = func(*net.TCPConn) time.Duration { return c.waited }
		pacer := &fixedPacer{delay: delay}
		SetPacer(q.listener, pacer)
		if delay == 0 { // End the period of the short queue
			if err := q.socket.SetDeadline(time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
		}
		client, err := net.Dial("tcp", q.socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conn, got, err := q.accept()
		if err != nil || got.delay != c.want || pacer.areClientsWaiting != (c.waited > 0) {
			t.Fatalf("after a wait of %v: got %+v, %+v and %v", c.waited, got, pacer, err)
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
		)
		if err != nil {
			t.Fatal(err)
		}
		if backlog := info.Sacked; (backlog == minBacklog) != (delay > 0) || keepAlive == 0 {
			t.Errorf("delay %v: backlog %d, keep-alive %d", delay, backlog, keepAlive)
		}
	}
}
