package frontend

import (
	"errors"
	"io"
	"time"

	"unkai/internal/base/socket"
	"unkai/internal/base/wait"
)

// Many libraries send a whole pipeline before they read a reply. Both sides would block once the replies
// fill the sockets. While a write is blocked, another goroutine therefore reads the client's input into a
// backlog. Requests are usually much smaller than their replies, and the replies need not be produced yet.

// readAheadDelay is how long a write must block. A client that reads quickly gets no backlog.
const readAheadDelay = 100 * time.Millisecond

// ErrPipelineTooLong is the error of the requests that do not fit into the backlog.
var ErrPipelineTooLong = errors.New("the pipeline exceeds the server's buffer memory; split it, or read replies while sending")

// readAhead holds a connection's backlog. The timer's goroutine owns it and the connection's input until
// endWrite returns.
type readAhead struct {
	timer    *time.Timer
	stop     chan struct{}
	backlog  [][]byte      // Each chunk is charged SmallBuffer bytes
	rejecter io.ReadWriter // Set once the backlog has overflowed; see Protocol.NewRejecter
}

// beginWrite precedes a step that can block until the client reads.
func (c *Conn) beginWrite() {
	c.stall.start(c.s.Uptime())
	if a := &c.ahead; a.timer == nil {
		a.stop = make(chan struct{})
		a.timer = time.AfterFunc(readAheadDelay, c.fillBacklog)
	} else {
		a.timer.Reset(readAheadDelay)
	}
}

func (c *Conn) endWrite() {
	if !c.ahead.timer.Stop() {
		c.ahead.stop <- struct{}{}
	}
	c.stall.stop()
}

// fillBacklog polls for input, because the connection's goroutine holds the socket's read lock.
func (c *Conn) fillBacklog() {
	a := &c.ahead
	backoff := wait.Backoff{Min: time.Millisecond, Max: readAheadDelay}
	unsent, _ := socket.CountUnsent(c.plainConn()) // The loop handles an error
	fullSince := c.s.Uptime()
	for delay := time.Duration(0); !wait.Receive(a.stop, delay); {
		delay = backoff.Next()
		now := c.s.Uptime()
		switch n, err := socket.CountUnsent(c.plainConn()); {
		case err != nil: // The client may be reading, so only the write timeout applies
			c.stall.start(now)
		case n != unsent: // The kernel wakes the writer much later
			unsent = n
			fullSince = now
			c.stall.start(now)
		}
		if !c.extendBacklog() {
			c.stall.start(now) // The client gets an error instead of an eviction
			c.s.reclaimMemory()
			if now-fullSince >= 2*stallTime {
				c.dropBacklog()
			}
			continue
		}
		fullSince = now
		chunk := &a.backlog[len(a.backlog)-1]
		if n := c.pollInput((*chunk)[len(*chunk):cap(*chunk)]); n > 0 {
			*chunk = (*chunk)[:len(*chunk)+n]
			c.stall.lastTransfer.Store(int64(now))
			backoff.Reset()
			delay = 0
		}
	}
}

// extendBacklog makes space in the last chunk. One backlog may fill half of the account.
func (c *Conn) extendBacklog() bool {
	a := &c.ahead
	switch n := len(a.backlog); {
	case n == 0:
		c.client.Memory.Add(SmallBuffer)
	case len(a.backlog[n-1]) < cap(a.backlog[n-1]):
		return true
	case a.rejecter != nil:
		c.dropBacklog()
		return c.extendBacklog()
	case int64(n)*SmallBuffer >= c.s.cfg.Memory.Size()/2, !c.client.Memory.TryAcquire(SmallBuffer):
		return false
	default:
		c.stall.start(c.s.Uptime()) // The client is still sending
	}
	a.backlog = append(a.backlog, make([]byte, 0, SmallBuffer))
	return true
}

// takeBacklog moves the start of the backlog to dst.
func (c *Conn) takeBacklog(dst []byte) (n int) {
	for a := &c.ahead; len(a.backlog) > 0 && n < len(dst); {
		copied := copy(dst[n:], a.backlog[0])
		n += copied
		a.backlog[0] = a.backlog[0][copied:]
		if len(a.backlog[0]) == 0 {
			a.backlog[0] = nil
			a.backlog = a.backlog[1:]
			c.client.Memory.Add(-SmallBuffer)
		}
	}
	return n
}

// startRejecting passes the buffered requests to a new rejecter, whose writes cannot fail.
func (c *Conn) startRejecting(cause error) {
	c.ahead.rejecter = c.protocol.NewRejecter(cause)
	_, _ = c.ahead.rejecter.Write(c.Input())
	c.w = c.r
}

// dropBacklog passes the requests that have not been parsed to the rejecter.
func (c *Conn) dropBacklog() {
	a := &c.ahead
	if a.rejecter == nil {
		c.s.recordEviction(&c.occupant, evictedPipeline)
		c.startRejecting(ErrPipelineTooLong)
	}
	for _, chunk := range a.backlog {
		_, _ = a.rejecter.Write(chunk)
	}
	c.client.Memory.Add(-len(a.backlog) * SmallBuffer)
	a.backlog = nil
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
