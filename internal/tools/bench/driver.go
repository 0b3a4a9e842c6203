package bench

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"unkai/internal/base/wait"
)

const (
	// receiveBufferSize is large enough for the replies to most bursts.
	receiveBufferSize = 256 << 10
	// pollInterval is how often a driver checks for an interruption or a reply timeout.
	pollInterval = drainTimeout / 20
)

// driver does the network I/O for a worker's sessions. Its run method returns when the schedule has ended and every
// request has a reply or has been abandoned. Linux uses epollDriver unless the workload has TLS.
type driver interface {
	run() error
	close()
}

// goroutineDriver uses one goroutine per connection. It is portable, but needs more CPU time than epollDriver.
type goroutineDriver struct {
	worker *worker
	conns  []net.Conn
	mu     sync.Mutex // Guards worker and its sessions
}

func newGoroutineDriver(w *worker, conns []net.Conn) driver {
	return &goroutineDriver{worker: w, conns: conns}
}

func (d *goroutineDriver) close() {
	for _, c := range d.conns {
		_ = c.Close()
	}
}

func (d *goroutineDriver) run() error {
	var wg, watcher sync.WaitGroup
	done := make(chan struct{})
	watcher.Go(func() { d.abortWritesAfterDrain(done) })
	for i, s := range d.worker.sessions {
		if !s.disconnected {
			wg.Go(func() { d.runSession(s, &d.conns[i]) })
		}
	}
	wg.Wait()
	close(done)
	watcher.Wait()
	return nil
}

// abortWritesAfterDrain unblocks pending writes once an interrupted run stops waiting for replies.
// It returns when done is closed.
func (d *goroutineDriver) abortWritesAfterDrain(done <-chan struct{}) {
	for range wait.Ticks(done, pollInterval) {
		if d.worker.schedule.isDrainExpired(d.worker.clock()) {
			d.mu.Lock()
			for _, c := range d.conns {
				_ = c.SetWriteDeadline(time.Now()) // Fails only if the connection is closed
			}
			d.mu.Unlock()
		}
	}
}

// runSession sends one burst at a time until the schedule ends or the connection cannot be replaced.
func (d *goroutineDriver) runSession(s *session, conn *net.Conn) {
	buf := make([]byte, min(receiveBufferSize, 4096+s.workload.Pipeline*(s.workload.MaxValueLen+512)))
	for {
		d.mu.Lock()
		hasBurst := s.buildBurst(d.worker.clock())
		d.mu.Unlock()
		if !hasBurst {
			if !d.waitUntilDue(s) {
				return
			}
			continue
		}
		if err := d.roundTrip(s, *conn, buf); err != nil {
			if !d.reconnect(s, conn, err) {
				return
			}
			continue
		}
		if !s.isIdle() {
			return // interrupted
		}
	}
}

// reconnect records a lost connection, and reports whether it could replace *conn.
func (d *goroutineDriver) reconnect(s *session, conn *net.Conn, err error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.recordDisconnect(err)
	c := s.redial(err)
	if c == nil {
		return false
	}
	_ = (*conn).Close() // Already closed by the server
	*conn = c
	s.resetConnState()
	return true
}

// waitUntilDue sleeps until the session's next request is due, for at most pollInterval. It returns
// false if no request is left.
func (d *goroutineDriver) waitUntilDue(s *session) bool {
	sched, now := d.worker.schedule, d.worker.clock()
	if !sched.isOpenLoop() || sched.hasEnded(now) || s.nextArrival >= sched.limit {
		return false
	}
	time.Sleep(min(time.Duration(sched.dueTime(s.nextArrival)-now), pollInterval))
	return true
}

// roundTrip sends the burst and reads until all replies have arrived or an interrupted run abandons them.
func (d *goroutineDriver) roundTrip(s *session, conn net.Conn, buf []byte) error {
	if err := conn.SetWriteDeadline(time.Now().Add(s.workload.Timeout)); err != nil {
		return err
	}
	if len(s.out) > receiveBufferSize {
		// Write concurrently, because the server may stop reading until its replies are read. A
		// write error surfaces as a read error or timeout.
		var sending sync.WaitGroup
		sending.Go(func() { _, _ = conn.Write(s.out) })
		defer sending.Wait()
	} else if _, err := conn.Write(s.out); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) && d.worker.schedule.isDrainExpired(d.worker.clock()) {
			return nil
		}
		return err
	}
	for !s.isIdle() {
		if err := conn.SetReadDeadline(time.Now().Add(pollInterval)); err != nil {
			return err
		}
		n, err := conn.Read(buf)
		now := d.worker.clock()
		d.mu.Lock()
		if n > 0 {
			if parseErr := s.handleReplies(buf[:n], now); parseErr != nil {
				err = parseErr
			}
		}
		overdue := s.hasTimedOut(now)
		d.mu.Unlock()
		switch {
		case overdue:
			return errNoReply
		case err != nil && !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case d.worker.schedule.isDrainExpired(now):
			return nil
		}
	}
	return nil
}
