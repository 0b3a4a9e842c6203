package frontend

import (
	"io"
	"net"
	"time"
)

// If a connection closes just as the client sends a request, the client cannot know whether the
// request was applied. The protocols have no way to announce a shutdown, so the server closes each
// connection when the client is unlikely to be waiting: right after the reply to a single request,
// which the client has yet to read, or after a short idle period.
const (
	// drainIdleTime is how long a draining connection must be idle before it closes. It exceeds a
	// round trip, even between sites.
	drainIdleTime = 100 * time.Millisecond
	// drainTimeout limits the drain of a client that never pauses or is in the middle of a request.
	drainTimeout = time.Second
	// finalReadTimeout limits the last check for input before a draining connection closes.
	finalReadTimeout = 10 * time.Millisecond
)

// DrainClients closes the connections that ln has accepted, each between two requests. It does not wait.
func (s *Server) DrainClients(ln net.Listener) {
	port := ln.Addr().String()
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c.port == port {
			c.StartDrain()
		}
	}
}

// StartDrain tells the connection to close soon, so that its client moves to another server.
func (c *Conn) StartDrain() {
	if c.draining.Swap(true) {
		return
	}
	_ = c.nc.SetReadDeadline(time.Now().Add(drainIdleTime)) // Fails only if the connection is already closed
}

// forceClose closes the connection without blocking, from any goroutine. It bypasses TLS, whose
// Close would send an alert and block on a client that does not read.
func (c *Conn) forceClose() {
	c.cancel()
	nc := c.plainConn()
	go func() { _ = nc.Close() }() // Close waits for the reader, which may be executing a request
}

// setDrainDeadline sets the read deadline of a draining connection. It returns false once
// drainTimeout has passed.
func (c *Conn) setDrainDeadline(partial bool) bool {
	now := time.Now()
	if c.drainDeadline.IsZero() {
		c.drainDeadline = now.Add(drainTimeout)
	}
	deadline := c.drainDeadline
	if quiet := now.Add(drainIdleTime); !partial && quiet.Before(deadline) {
		deadline = quiet
	}
	return now.Before(deadline) && c.nc.SetReadDeadline(deadline) == nil
}

// setRetryDeadline sets the deadline for one more read after a read on a draining connection has
// failed. The deadline from StartDrain is too short for a partial request. A paused process can
// also see a timeout although a request arrived in time, so there is always a final read.
func (c *Conn) setRetryDeadline(partial bool) bool {
	if partial {
		return c.setDrainDeadline(partial)
	}
	return c.nc.SetReadDeadline(time.Now().Add(finalReadTimeout)) == nil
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
	if ok {
		c.discardInput(drainTimeout)
	}
}

// closeWrite shuts down the write side and reports whether it succeeded.
func (c *Conn) closeWrite() bool {
	closer, ok := c.nc.(interface{ CloseWrite() error })
	return ok && closer.CloseWrite() == nil
}

// discardInput reads and drops input until the client disconnects or d has passed.
func (c *Conn) discardInput(d time.Duration) {
	c.r, c.w = 0, 0
	err := c.nc.SetReadDeadline(time.Now().Add(d))
	for err == nil {
		_, err = c.nc.Read(c.readSpace())
	}
}

// isClientDone reports whether the client appears to have received replies to all its requests.
// That cannot be known for a pipelining client, which may have more in flight.
func (c *Conn) isClientDone() bool {
	return c.last.Requests == 1 && !c.last.Quiet && c.r == c.w && c.Skip == 0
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

// IsDraining reports whether the connection is about to close.
func (c *Conn) IsDraining() bool { return c.draining.Load() }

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
