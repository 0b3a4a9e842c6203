package bench

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// timerEvent identifies the timer in epoll events. Other events carry a session index.
const timerEvent = -1

// epollDriver serves all connections of a worker from one goroutine with its own epoll instance.
// Go's poller would wake a goroutine for every reply. Against a local memcached with 64 connections, goroutineDriver
// needs 1.35 times the CPU time per request, or 1.3 times with 16 pipelined requests (BenchmarkClient).
type epollDriver struct {
	worker    *worker
	epoll     int
	timer     int      // timerfd that fires when an open-loop request is due
	fds       []int    // Indexed by session; -1 if closed
	unwritten [][]byte // Indexed by session; the part of its burst that the socket has not accepted yet
	events    []unix.EpollEvent
	buf       []byte
	busy      int // Number of sessions that await replies
	connected int // Number of sessions with a connection
	// shouldYield makes the driver yield the CPU before it polls for replies.
	shouldYield bool

	arrivals int64 // Number of open-loop requests that have become due
}

func newDriver(w *worker, conns []net.Conn) (driver, error) {
	if len(w.sessions) > 0 && (w.sessions[0].workload.disableEpoll || w.sessions[0].workload.TLS != nil) {
		return newGoroutineDriver(w, conns), nil
	}
	d := &epollDriver{
		worker:    w,
		epoll:     -1,
		timer:     -1,
		unwritten: make([][]byte, len(conns)),
		events:    make([]unix.EpollEvent, min(len(conns)+1, 1024)),
		buf:       make([]byte, receiveBufferSize),
	}
	if err := d.registerConns(conns); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// registerConns moves the connections from Go's poller to a new epoll instance. It closes all of
// conns.
func (d *epollDriver) registerConns(conns []net.Conn) (err error) {
	for _, c := range conns {
		fd, e := detachFD(c)
		err = errors.Join(err, e)
		d.fds = append(d.fds, fd)
	}
	if err != nil {
		return err
	}
	if d.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return os.NewSyscallError("epoll_create1", err)
	}
	if d.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK); err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	if err = d.registerFD(d.timer, timerEvent, unix.EPOLLIN); err != nil {
		return err
	}
	for i, fd := range d.fds {
		if err = d.registerFD(fd, i, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP); err != nil {
			return err
		}
	}
	d.connected = len(d.fds)
	return nil
}

// registerFD adds fd in edge-triggered mode, so it never needs to be rearmed.
func (d *epollDriver) registerFD(fd, number int, events uint32) error {
	e := unix.EpollEvent{Events: events | unix.EPOLLET, Fd: int32(number)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(d.epoll, unix.EPOLL_CTL_ADD, fd, &e))
}

// detachFD returns a duplicate of the connection's descriptor, unknown to Go's poller, and closes
// the connection.
func detachFD(c net.Conn) (fd int, err error) {
	fd = -1
	defer func() { err = errors.Join(err, c.Close()) }()
	raw, err := c.(syscall.Conn).SyscallConn()
	if err != nil {
		return fd, fmt.Errorf("get the socket descriptor: %w", err)
	}
	var dupErr error
	err = raw.Control(func(s uintptr) { fd, dupErr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, os.NewSyscallError("fcntl", dupErr)); err != nil {
		return -1, fmt.Errorf("get the socket descriptor: %w", err)
	}
	return fd, nil
}

func (d *epollDriver) close() {
	for i := range d.fds {
		d.closeSession(i)
	}
	for _, fd := range []int{d.timer, d.epoll} {
		if fd >= 0 {
			_ = unix.Close(fd)
		}
	}
}

func (d *epollDriver) closeSession(i int) {
	if d.fds[i] >= 0 {
		_ = unix.Close(d.fds[i])
		d.fds[i] = -1
	}
}

func (d *epollDriver) run() error {
	w := d.worker
	d.busy, d.arrivals = 0, 0
	d.shouldYield = !w.schedule.isOpenLoop() && w.sessions[0].workload.Pipeline > 1
	d.startAllBursts()
	nextCheck := w.clock() + int64(pollInterval)
	for {
		now := w.clock()
		more, err := d.startDueBursts(now)
		if err != nil {
			return err
		}
		if !more && d.busy == 0 {
			return nil
		}
		if now >= nextCheck {
			nextCheck = now + int64(pollInterval)
			d.checkTimeouts(now)
			if w.schedule.isDrainExpired(now) {
				return nil
			}
		}
		if d.shouldYield {
			// Yielding lets a server that replies in many small writes send more of them per read. This halves the
			// client's CPU time per burst.
			_, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		}
		n, err := unix.EpollWait(d.epoll, d.events, int(pollInterval/time.Millisecond))
		if err != nil && !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("epoll_wait", err)
		}
		for _, e := range d.events[:max(n, 0)] {
			if e.Fd != timerEvent {
				d.handleEvents(int(e.Fd), e.Events)
			}
		}
	}
}

func (d *epollDriver) startAllBursts() {
	for i := range d.worker.sessions {
		d.startBurst(i, d.worker.clock())
	}
}

func (d *epollDriver) startBurst(i int, now int64) {
	if s := d.worker.sessions[i]; s.buildBurst(now) {
		d.busy++
		d.writeRequests(i, s.out)
	}
}

// startDueBursts sends the open-loop requests that are due on idle sessions, and arms the timer
// for the next request. It reports whether one is left. A busy session sends its due requests after
// its replies arrive.
func (d *epollDriver) startDueBursts(now int64) (more bool, err error) {
	w, sched := d.worker, d.worker.schedule
	if !sched.isOpenLoop() || sched.hasEnded(now) || d.connected == 0 {
		return false, nil
	}
	// The run's requests are assigned to its connections round-robin, and this worker has only some of those. With 8
	// connections, a worker that has the connections 1 and 5 sends the requests 1, 5, 9, 13 and so on.
	for n := int64(len(w.sessions)); ; d.arrivals++ {
		i := int(d.arrivals % n)
		s := w.sessions[i]
		number := int64(s.number) + d.arrivals/n*int64(s.workload.Connections)
		if number >= sched.limit {
			return false, nil
		}
		if due := sched.dueTime(number); due > now {
			return true, d.armTimer(due - now)
		}
		if s.isIdle() {
			d.startBurst(i, now)
		}
	}
}

// armTimer sets the timer to fire after the given number of nanoseconds.
func (d *epollDriver) armTimer(after int64) error {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(max(after, 1))}
	return os.NewSyscallError("timerfd_settime", unix.TimerfdSettime(d.timer, 0, &spec, nil))
}

func (d *epollDriver) checkTimeouts(now int64) {
	for i, s := range d.worker.sessions {
		if s.hasTimedOut(now) {
			d.reconnect(i, errNoReply)
		}
	}
}

// handleEvents resumes a partial write and reads the available replies of session i.
func (d *epollDriver) handleEvents(i int, events uint32) {
	if d.fds[i] < 0 {
		return
	}
	if events&unix.EPOLLOUT != 0 && len(d.unwritten[i]) > 0 {
		d.writeRequests(i, d.unwritten[i])
	}
	if events&^unix.EPOLLOUT == 0 {
		return
	}
	s := d.worker.sessions[i]
	for d.fds[i] >= 0 {
		n, errno := rawRead(d.fds[i], d.buf)
		switch {
		case errno == unix.EAGAIN:
			return
		case errno == unix.EINTR:
			continue
		case errno != 0:
			d.reconnect(i, os.NewSyscallError("read", errno))
			return
		case n == 0:
			d.reconnect(i, io.EOF)
			return
		}
		now := d.worker.clock()
		wasBusy := !s.isIdle()
		err := s.handleReplies(d.buf[:n], now)
		if wasBusy && s.isIdle() {
			d.busy--
		}
		if err != nil {
			d.reconnect(i, err)
			return
		}
		if wasBusy && s.isIdle() {
			d.startBurst(i, now)
		}
		if n < len(d.buf) && events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) == 0 {
			return // Drained; new data triggers another event
		}
	}
}

// writeRequests writes as much of b as the socket accepts, and saves the remainder for the next
// EPOLLOUT event.
func (d *epollDriver) writeRequests(i int, b []byte) {
	for len(b) > 0 {
		n, errno := rawWrite(d.fds[i], b)
		switch {
		case errno == unix.EAGAIN:
			d.unwritten[i] = b
			return
		case errno == unix.EINTR:
			continue
		case errno != 0:
			d.reconnect(i, os.NewSyscallError("write", errno))
			return
		}
		b = b[n:]
	}
	d.unwritten[i] = nil
}

// reconnect records and closes a lost connection, and replaces it if possible.
func (d *epollDriver) reconnect(i int, err error) {
	s := d.worker.sessions[i]
	if !s.isIdle() {
		d.busy--
	}
	s.recordDisconnect(err)
	d.unwritten[i] = nil
	d.closeSession(i)
	if c := s.redial(err); c != nil {
		fd, err := detachFD(c)
		d.fds[i] = fd
		if err == nil {
			err = d.registerFD(fd, i, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP)
		}
		if err == nil {
			s.resetConnState()
			d.startBurst(i, d.worker.clock())
			return
		}
		d.closeSession(i)
	}
	d.connected--
}
