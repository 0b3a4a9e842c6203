package frontend

import (
	"errors"
	"time"
)

// A request grows its goroutine's stack to about 16 KiB, which shrinks only over several garbage
// collections. In a server with many connections, a connection that is rarely used therefore waits for
// its next request on a new goroutine. That requires a socket.Receiver, which a TLS connection lacks.
//
// With 8,000 connections that have each sent a get and a set, this lowers the resident memory of each from 18 KiB
// to 7 KiB.

const (
	// manyConns is the number of connections above which stacks are freed.
	manyConns = DefaultMaxConns
	// A connection is rarely used during the first rareReads reads of each rareInterval.
	// A busier connection keeps its goroutine, because it would have to grow a new stack for each request.
	rareReads    = 4
	rareInterval = 10 * time.Second
)

// errNewGoroutine ends the read loop, so that Conn.run can start it again.
var errNewGoroutine = errors.New("the connection continues on a new goroutine")

// readCount counts the reads of a connection in the current rareInterval.
type readCount struct {
	since time.Duration // The start of that interval, on the scale of Server.Uptime
	reads int
}

// record counts a read, and reports whether the connection is still rarely used.
func (r *readCount) record(now time.Duration) (isRare bool) {
	if now-r.since > rareInterval {
		*r = readCount{since: now}
	}
	r.reads++
	return r.reads <= rareReads
}

// shouldFreeStack is called after each read has been processed.
func (c *Conn) shouldFreeStack() bool {
	if c.s.open.Load() <= manyConns || c.reader.isMidRequest || c.IsDraining() {
		return false
	}
	return c.recentReads.record(c.s.Uptime())
}
