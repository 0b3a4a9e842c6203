package listen

import (
	"errors"
	"net"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// An overloaded server must not work through a long accept queue, because those clients have timed out
// by their turn. The kernel drops the attempts beyond a short queue, which costs the server nothing.
const (
	// Connections that have waited for maxAcceptWait at minLateChecks checks in a row indicate overload.
	// The queue after a pause of the process drains faster.
	minLateChecks     = 4
	maxAcceptWait     = 400 * time.Millisecond
	waitCheckInterval = 100 * time.Millisecond
	// The queue stays short for shortBacklogTime after the last sign of overload. It then holds twice what the
	// server accepts in one waitCheckInterval, and at least minBacklog.
	shortBacklogTime = 2 * time.Second
	minBacklog       = 2
)

// Pacer slows down a listener while its server is overloaded.
type Pacer interface {
	// PaceAccept is called after each accept. areClientsWaiting is set if the accept queue is short and still
	// full. While isPaced is set, the listener keeps that queue short. It then waits for the delay, and for
	// the goroutines that are ready to run, before it accepts another connection.
	PaceAccept(areClientsWaiting bool) (delay time.Duration, isPaced bool)
}

// SetPacer paces l if it is a Listener.
func SetPacer(l net.Listener, p Pacer) {
	if l, ok := l.(*Listener); ok {
		l.pacer.Store(&p)
	}
}

// acceptQueue sets the length (the backlog) of one socket's accept queue. Only the socket's accept loop uses it.
type acceptQueue struct {
	listener   *Listener
	socket     *net.TCPListener
	queueTime  func(*net.TCPConn) time.Duration // See readQueueTime
	isShort    bool                             // The backlog is reduced, until the socket's deadline passes
	lateChecks int                              // Consecutive checks whose connection had waited for maxAcceptWait
	checkedAt  time.Time                        // Of the latest check
	accepted   int                              // Since checkedAt
}

// pace is what the accept loop does between two connections.
type pace struct {
	delay   time.Duration
	isPaced bool
}

func (p pace) wait() {
	if p.isPaced {
		time.Sleep(p.delay)
		runtime.Gosched() // Open connections go first
	}
}

// accept returns the next connection, and how to wait before another.
func (q *acceptQueue) accept() (net.Conn, pace, error) {
	conn, err := q.socket.AcceptTCP()
	if errors.Is(err, os.ErrDeadlineExceeded) { // The overload has ended
		if err = q.setBacklog(maxBacklog, time.Time{}); err == nil {
			conn, err = q.socket.AcceptTCP()
		}
	}
	if err != nil {
		return nil, pace{}, err
	}
	pacer := q.listener.pacer.Load()
	if pacer == nil {
		return conn, pace{}, nil
	}
	var waited time.Duration // Only an overloaded server pays for this system call at each accept
	if q.isShort {
		waited = q.queueTime(conn)
	}
	var next pace
	next.delay, next.isPaced = (*pacer).PaceAccept(waited >= waitCheckInterval)
	if err := q.recordAccept(conn, next.isPaced); err != nil {
		return nil, pace{}, errors.Join(err, conn.Close())
	}
	if waited >= maxAcceptWait { // The queue is already slow, and a delay would make every new client time out in it
		next.delay = 0
	}
	return conn, next, nil
}

// recordAccept counts an accept, and checks for overload once per waitCheckInterval, or at once when pacing starts.
// There are three signs: the Pacer reports it, the short queue is still full, or connections have waited too long at
// several checks in a row. Any of them keeps the queue short for another shortBacklogTime.
func (q *acceptQueue) recordAccept(conn *net.TCPConn, isPaced bool) error {
	q.accepted++
	elapsed := time.Since(q.checkedAt)
	backlog := minBacklog
	switch {
	case isPaced && !q.isShort: // Pacing has just begun. The accept rate so far is too high, so use minBacklog.
	case elapsed >= waitCheckInterval:
		backlog = max(int(2*time.Duration(q.accepted)*waitCheckInterval/elapsed), minBacklog)
	default:
		return nil
	}
	q.checkedAt = time.Now()
	q.accepted = 0
	waited := q.queueTime(conn)
	if waited >= maxAcceptWait {
		q.lateChecks++
	} else {
		q.lateChecks = 0
	}
	isStillFull := q.isShort && waited >= waitCheckInterval
	if !isPaced && !isStillFull && q.lateChecks < minLateChecks {
		return nil
	}
	return q.setBacklog(backlog, q.checkedAt.Add(shortBacklogTime))
}

// setBacklog sets the length of the queue until a time, which is zero for the normal length. The socket's
// deadline serves as the timer: accept restores the normal length when it passes.
func (q *acceptQueue) setBacklog(n int, until time.Time) error {
	q.listener.mu.Lock()
	defer q.listener.mu.Unlock()
	q.isShort = !until.IsZero()
	if err := q.socket.SetDeadline(until); err != nil {
		return err
	}
	if q.listener.paused { // Listen would resume it
		return nil
	}
	return controlSocket(q.socket, func(fd int) error { return unix.Listen(fd, n) })
}
