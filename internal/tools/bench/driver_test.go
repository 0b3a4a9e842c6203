package bench

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func newSetSession(valueLen int) *session {
	s := newSessionHarness(&Workload{
		Connections: 1, Pipeline: 1, Keys: 100, Protocol: "text", Distribution: "uniform",
		MinValueLen: valueLen, MaxValueLen: valueLen, Timeout: time.Hour,
	}).session
	s.worker.sessions, s.worker.clock = []*session{s}, newClock()
	return s
}

func TestInterruptAbortsBlockedWrite(t *testing.T) {
	for _, valueLen := range []int{100, 2 * receiveBufferSize} {
		synctest.Test(t, func(t *testing.T) {
			s := newSetSession(valueLen)
			conn, _ := net.Pipe() // The peer never reads
			d := newGoroutineDriver(s.worker, []net.Conn{conn})
			defer d.close()
			time.AfterFunc(time.Second, func() { s.worker.schedule.interruptedAt.Store(s.worker.clock()) })
			err := d.run()
			elapsed := time.Duration(s.worker.clock())
			if err != nil || elapsed > time.Second+2*drainTimeout || s.worker.stats.failed != 0 {
				t.Errorf("%d bytes: run returned %v after %v with %d errors", valueLen, err, elapsed, s.worker.stats.failed)
			}
		})
	}
}

func TestFailedRequestsExtendElapsedTime(t *testing.T) {
	s := newSetSession(100)
	stats := s.worker.stats
	s.buildBurst(1)
	if err := s.handleReplies([]byte("SERVER_ERROR busy\r\n"), 2); err != nil || stats.lastFinishedAt != 2 {
		t.Errorf("after an error reply: end = %d, want 2 (%v)", stats.lastFinishedAt, err)
	}
	s.buildBurst(3)
	s.worker.clock = func() int64 { return 4 }
	s.recordDisconnect(errNoReply)
	if stats.lastFinishedAt != 4 {
		t.Errorf("after a timeout: end = %d, want 4", stats.lastFinishedAt)
	}
}
