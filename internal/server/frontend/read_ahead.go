package frontend

import (
	"errors"
	"io"
	"time"

	"unkai/internal/base/wait"
)

// Many libraries send a whole pipeline before they read a reply. Both sides would block once the replies
// fill the sockets. While a write is blocked, another goroutine therefore reads the client's input into a
// backlog. Requests are usually much smaller than their replies, and the replies need not be produced yet.
//
// If the backlog overflows, no further request runs. All input then goes to the protocol's rejecter, which
// produces the error replies, and the connection closes.
//
// The stall clock (Conn.stall) measures how long the connection has waited for its client. After stallTime, the
// server may evict the connection if other clients need its memory. A restart of the clock postpones that.

const (
	// readAheadDelay is how long a write must block. A client that reads quickly gets no backlog.
	readAheadDelay = 100 * time.Millisecond
	// overflowTime is how long a backlog must be unable to grow, while the client reads nothing, before it
	// overflows. It exceeds stallTime, after which the server can take memory from other stalled clients.
	overflowTime = 2 * stallTime
)

// ErrPipelineTooLong is the error of the requests that do not fit into the backlog.
var ErrPipelineTooLong = errors.New(
	"the pipeline exceeds the server's buffer memory; split it, or read replies while sending")

// readAhead runs the goroutine that fills a connection's backlog. From Conn.beginWrite until Conn.endWrite
// returns, that goroutine owns backlog, rejecter, and the connection's reader and input buffer.
type readAhead struct {
	timer    *time.Timer   // Starts Conn.fillBacklog; nil until a write may block
	stop     chan struct{} // Unbuffered, so a send waits until fillBacklog has stopped working
	backlog  backlog
	rejecter io.ReadWriter // Set once the rest of the input must not run; see Protocol.NewRejecter
}

func (a *readAhead) isRejecting() bool { return a.rejecter != nil }

// beginWrite precedes a step that can block until the client reads.
func (c *Conn) beginWrite() {
	c.stall.start(c.s.Uptime())
	a := &c.ahead
	if a.timer == nil {
		a.stop = make(chan struct{})
		a.timer = time.AfterFunc(readAheadDelay, c.fillBacklog)
	} else {
		a.timer.Reset(readAheadDelay)
	}
}

func (c *Conn) endWrite() {
	hasStarted := !c.ahead.timer.Stop()
	if hasStarted {
		c.ahead.stop <- struct{}{}
	}
	c.stall.stop()
}

// fillBacklog polls for input, because the connection's goroutine holds the socket's read lock. It also
// restarts the stall clock (see eviction.go) whenever the client makes progress.
func (c *Conn) fillBacklog() {
	a := &c.ahead
	backoff := wait.Backoff{Min: time.Millisecond, Max: readAheadDelay}
	lastUnsent, _ := c.countUnsent() // The loop handles an error
	fullSince := c.s.Uptime()
	for delay := time.Duration(0); !wait.Receive(a.stop, delay); {
		delay = backoff.Next()
		now := c.s.Uptime()
		unsent, err := c.countUnsent()
		switch {
		case err != nil: // The client may be reading, so only the write timeout applies
			c.stall.start(now)
		case unsent != lastUnsent: // The client is reading, but the kernel wakes the writer much later
			lastUnsent = unsent
			fullSince = now
			c.stall.start(now)
		}
		if !c.ensureBacklogSpace() {
			c.stall.start(now) // The client gets an error instead of an eviction
			c.s.reclaimMemory()
			if now-fullSince >= overflowTime {
				c.dropBacklog()
			}
			continue
		}
		fullSince = now
		n := c.reader.poll(a.backlog.space())
		if n > 0 {
			a.backlog.extend(n)
			c.stall.lastTransfer.Store(int64(now))
			backoff.Reset()
			delay = 0
		}
	}
}

// ensureBacklogSpace returns false if the backlog is full and cannot grow. One backlog may fill half of the
// memory account.
func (c *Conn) ensureBacklogSpace() bool {
	b := &c.ahead.backlog
	switch {
	case b.isEmpty(): // The first chunk is granted even if the account is full
		b.memory.Add(SmallBuffer)
	case len(b.space()) > 0:
		return true
	case c.ahead.isRejecting():
		c.dropBacklog()
		return c.ensureBacklogSpace()
	case int64(b.chargedBytes()) >= c.s.cfg.Memory.Size()/2:
		return false
	default:
		if !b.memory.TryAcquire(SmallBuffer) {
			return false
		}
		c.stall.start(c.s.Uptime()) // The client is still sending
	}
	b.addChunk()
	return true
}

// startRejecting passes the buffered requests to a new rejecter, whose writes cannot fail.
func (c *Conn) startRejecting(cause error) {
	c.ahead.rejecter = c.protocol.NewRejecter(cause)
	_, _ = c.ahead.rejecter.Write(c.in.unparsed())
	c.in.dropUnparsed()
}

// dropBacklog passes the requests that have not been parsed to the rejecter.
func (c *Conn) dropBacklog() {
	if !c.ahead.isRejecting() {
		c.s.recordEviction(&c.occupant, evictedPipeline)
		c.startRejecting(ErrPipelineTooLong)
	}
	c.ahead.backlog.moveTo(c.ahead.rejecter)
	c.stall.start(c.s.Uptime())
}

// dropPipeline passes all further input to the rejecter. It reports whether the input ended before the timeout.
func (c *Conn) dropPipeline(timeout time.Duration) (hasEnded bool) {
	c.dropBacklog()
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); {
		err := c.nc.SetReadDeadline(time.Now().Add(drainIdleTime))
		if err == nil {
			_, err = io.CopyN(c.ahead.rejecter, c.nc, SmallBuffer)
		}
		if err != nil {
			return true
		}
	}
	return false
}
