package frontend

import (
	"errors"
	"time"
)

// A request grows its goroutine's stack to about 16 KiB, which shrinks only over several garbage
// collections. In a server with many connections, a connection that is rarely used therefore waits for
// its next request on a new goroutine.

const (
	manyConns = 1024
	// A connection is rarely used during the first rareReads reads of each rareInterval.
	rareReads    = 4
	rareInterval = 10 * time.Second
)

var errNewGoroutine = errors.New("the connection continues on a new goroutine")

// activity counts the recent reads of a connection.
type activity struct {
	since time.Duration // On the scale of Server.Uptime
	reads int
}

// shouldFreeStack is called after each read has been processed.
func (c *Conn) shouldFreeStack() bool {
	if c.s.open.Load() <= manyConns || c.partial || c.IsDraining() {
		return false
	}
	if now := c.s.Uptime(); now-c.activity.since > rareInterval {
		c.activity = activity{since: now}
	}
	c.activity.reads++
	return c.activity.reads <= rareReads
}
