package frontend

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

// The values of idleTimer.since that are not a time.
const (
	notIdle       = 0
	closedForIdle = 1
)

// idleTimer records since when a connection has waited for its next request. One goroutine checks all
// connections against Config.IdleTimeout, which saves a runtime timer for each read.
//
// That goroutine can race with a new request. Both replace since atomically, so either the request runs or
// the connection closes, but never both.
type idleTimer struct {
	since atomic.Int64 // Unix nanoseconds, notIdle or closedForIdle
}

func (t *idleTimer) start() { t.since.Store(time.Now().UnixNano()) }

// stop reports whether the timeout has already closed the connection.
func (t *idleTimer) stop() (hasExpired bool) { return t.since.Swap(notIdle) == closedForIdle }

// closeIdleConns enforces Config.IdleTimeout until stop is closed.
func (s *Server) closeIdleConns(stop chan struct{}) {
	interval := min(max(s.cfg.IdleTimeout/4, 10*time.Millisecond), 10*time.Second)
	for range wait.Ticks(stop, interval) {
		cutoff := time.Now().Add(-s.cfg.IdleTimeout).UnixNano()
		s.mu.Lock()
		for c := range s.conns {
			c.closeIfIdleBefore(cutoff)
		}
		s.mu.Unlock()
	}
}

// closeIfIdleBefore closes a connection that became idle before cutoff, in Unix nanoseconds.
func (c *Conn) closeIfIdleBefore(cutoff int64) {
	since := c.idle.since.Load()
	if since == notIdle || since == closedForIdle || since >= cutoff {
		return
	}
	if !c.writer.mu.TryLock() { // The client is still receiving its last reply
		c.idle.since.CompareAndSwap(since, time.Now().UnixNano())
		return
	}
	defer c.writer.mu.Unlock()
	if c.idle.since.CompareAndSwap(since, closedForIdle) {
		c.s.total.idleKicks.Add(1)
		c.forceClose()
	}
}
