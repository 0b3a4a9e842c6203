package frontend

import (
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"unkai/internal/base/socket"
)

const (
	// lingerTime is how long a client has to read the replies that its host has received.
	lingerTime = 500 * time.Millisecond
	// closeStepTimeout limits each further step of a close that waits for the client.
	closeStepTimeout = time.Second
)

// sendFinalReplies ends the output of a connection that runs no more requests.
func (c *Conn) sendFinalReplies() {
	switch {
	case c.writeFailed:
	case c.failed, c.lostFraming:
		c.halfClose()
	case c.ahead.rejecter != nil:
		c.dropPipeline(writeTimeout)
		c.closeWithMessage(c.ahead.rejecter, writeTimeout)
	case !c.IsDraining():
	case c.DrainNotice != "":
		c.closeWithMessage(strings.NewReader(c.DrainNotice), closeStepTimeout)
	case c.cutsPipeline():
		c.startRejecting(ErrDraining)
		isWaiting := c.dropPipeline(closeStepTimeout)
		if isWaiting {
			c.closeWithMessage(c.ahead.rejecter, closeStepTimeout)
		} else { // A client that never pauses has no pipeline to repeat
			c.halfClose()
		}
	default:
		c.halfClose()
	}
}

// forceClose closes the connection without blocking, from any goroutine. It bypasses TLS, whose
// Close would send an alert and block on a client that does not read.
func (c *Conn) forceClose() {
	c.cancel()
	nc := c.plainConn()
	go func() { _ = nc.Close() }() // Close waits for the reader, which may be executing a request
}

// halfClose shuts down the write side and gives the client time to read the replies in flight.
// Closing a socket with unread input sends a TCP reset, which can destroy replies that the client
// has not read yet.
func (c *Conn) halfClose() {
	if c.CloseDelay > 0 {
		c.discardInput(c.CloseDelay)
	}
	c.writeMu.Lock() // The previous reply may still be queued
	ok := c.closeWrite()
	c.writeMu.Unlock()
	if !ok {
		return
	}
	c.stall.start(c.s.Uptime())
	deadline := time.Now().Add(writeTimeout)
	for c.hasUnsentReplies() && time.Now().Before(deadline) {
		if !c.discardInput(finalReadTimeout) {
			return
		}
	}
	c.stall.stop()
	c.discardInput(lingerTime)
}

func (c *Conn) hasUnsentReplies() bool {
	n, err := socket.CountUnsent(c.plainConn())
	return err == nil && n > 1 // The FIN counts as a byte
}

// closeWrite shuts down the write side and reports whether it succeeded.
func (c *Conn) closeWrite() bool {
	closer, ok := c.nc.(interface{ CloseWrite() error })
	return ok && closer.CloseWrite() == nil
}

// discardInput reads and drops input for a duration. It returns false as soon as the client disconnects.
func (c *Conn) discardInput(d time.Duration) (isOpen bool) {
	c.r, c.w = 0, 0
	err := c.nc.SetReadDeadline(time.Now().Add(d))
	for err == nil {
		_, err = c.nc.Read(c.readSpace())
	}
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// closeWithMessage tells a client that the requests without a reply will never run, so that it can
// send them again. It must follow all replies.
func (c *Conn) closeWithMessage(message io.Reader, timeout time.Duration) {
	c.writeMu.Lock() // The previous reply may still be queued
	err := c.nc.SetWriteDeadline(time.Now().Add(timeout))
	if err == nil {
		_, err = io.Copy(c.nc, message)
	}
	c.writeMu.Unlock()
	if err == nil {
		c.halfClose()
	}
}

// CloseAfterBatch closes the connection once the requests parsed so far have their replies.
func (c *Conn) CloseAfterBatch() { c.lostFraming, c.Quit = true, true }

// Abort closes the connection after the replies appended so far. Later requests get no reply.
func (c *Conn) Abort() { c.failed, c.Quit = true, true }

// CloseOnFailure closes the connection to signal a failed operation.
func (c *Conn) CloseOnFailure(err error) {
	c.Abort()
	c.s.total.failureCloses.Add(1)
	c.s.LogWarning(c.nc, "closed a connection to signal a failed operation", "err", err,
		"hint", "if this repeats, run 'unkai status' and 'unkai slow' to find the cause")
}

// IsAborted reports whether Abort was called.
func (c *Conn) IsAborted() bool { return c.failed }
