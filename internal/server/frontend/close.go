package frontend

import (
	"errors"
	"io"
	"os"
	"strings"
	"time"
)

// This file closes a client connection without losing the replies that were already produced.
// [Protocol.NewRejecter] produces the error replies to the pipelined requests that will not run. dropPipeline
// passes the remaining input to the rejecter, and reports whether the client stopped sending before the timeout.

const (
	// defaultLingerTime is the default of Config.LingerTime. Closing at once could reset the connection
	// and destroy replies that the client has not read.
	defaultLingerTime = 500 * time.Millisecond
	// closeStepTimeout limits each further step of a close that waits for the client.
	// A client that neither reads nor sends must not keep its connection open.
	closeStepTimeout = time.Second
)

// closeState records that a connection must close, and why. No flag is ever cleared, and each of the
// unexported ones implies Quit.
type closeState struct {
	Quit        bool          // Close after the current batch
	isAborted   bool          // An operation has failed; later requests get no reply
	lostFraming bool          // No more input may be parsed, as when the start of the next request is unknown
	CloseDelay  time.Duration // How long to wait before closing after a failure
	lingerUntil time.Time     // See CloseAndLinger
}

// CloseAfterBatch closes the connection once the requests parsed so far have their replies.
func (s *closeState) CloseAfterBatch() {
	s.lostFraming = true
	s.Quit = true
}

// CloseAndLinger is CloseAfterBatch for a client whose writes must not fail. The connection discards its input for up
// to d, until the client closes too or a drain begins.
func (s *closeState) CloseAndLinger(d time.Duration) {
	s.CloseAfterBatch()
	s.lingerUntil = time.Now().Add(d)
}

// Abort closes the connection after the replies appended so far. Later requests get no reply.
func (s *closeState) Abort() {
	s.isAborted = true
	s.Quit = true
}

// IsAborted reports whether Abort was called.
func (s *closeState) IsAborted() bool { return s.isAborted }

// CloseOnFailure closes the connection to signal a failed operation.
func (c *Conn) CloseOnFailure(err error) {
	c.Abort()
	c.s.total.failureCloses.Add(1)
	c.s.LogWarning(c.nc, "closed a connection to signal a failed operation", "err", err,
		"hint", "if this repeats, run 'unkai status' and 'unkai slow' to find the cause")
}

// sendFinalReplies ends the output of a connection that runs no more requests.
func (c *Conn) sendFinalReplies() {
	switch {
	case c.writer.hasFailed: // Nothing more can be sent
	case c.isAborted, c.lostFraming:
		c.halfClose()
	case c.ahead.isRejecting(): // The pipeline was too long; see read_ahead.go
		c.dropPipeline(writeTimeout)
		c.closeWithMessage(c.ahead.rejecter, writeTimeout)
	case c.IsDraining():
		c.finishDrain()
	}
}

// finishDrain ends the output of a connection that the server closes on purpose; see drain.go.
func (c *Conn) finishDrain() {
	switch {
	case c.DrainNotice != "": // The protocol has a closing message that this client understands
		c.closeWithMessage(strings.NewReader(c.DrainNotice), closeStepTimeout)
	case c.cutsPipeline(): // The drain ends amid a pipeline that the client's library might repeat as a whole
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

// closeWithMessage tells a client that the requests without a reply will never run, so that it can
// send them again. It must follow all replies.
func (c *Conn) closeWithMessage(message io.Reader, timeout time.Duration) {
	if err := c.writer.writeLastMessage(message, timeout); err == nil {
		c.halfClose()
	}
}

// halfClose shuts down the write side and gives the client time to read the replies in flight.
// Closing a socket with unread input sends a TCP reset, which can destroy replies that the client
// has not read yet.
func (c *Conn) halfClose() {
	if c.CloseDelay > 0 { // Some client libraries mishandle an immediate close
		c.discardInput(c.CloseDelay)
	}
	if !c.writer.closeWrite() {
		return
	}
	// First wait until the client's host has received all replies. The server may evict a client that stalls here.
	c.stall.start(c.s.Uptime())
	deadline := time.Now().Add(writeTimeout)
	for c.hasUnsentReplies() && time.Now().Before(deadline) {
		if !c.discardInput(finalReadTimeout) {
			return
		}
	}
	c.stall.stop()
	// Then give the client time to read them: one LingerTime, or until lingerUntil after CloseAndLinger.
	for c.discardInput(c.s.cfg.LingerTime) {
		if c.IsDraining() || time.Now().After(c.lingerUntil) {
			return
		}
	}
}

// discardInput reads and drops input for a duration. It returns false as soon as the client disconnects.
func (c *Conn) discardInput(d time.Duration) (isOpen bool) {
	c.in.rewind()
	err := c.nc.SetReadDeadline(time.Now().Add(d))
	for err == nil {
		_, err = c.nc.Read(c.in.space())
	}
	return errors.Is(err, os.ErrDeadlineExceeded)
}
