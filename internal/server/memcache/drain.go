package memcache

import (
	"crypto/tls"
	"time"
)

// If a connection closes just as the client sends a request, the client cannot know whether the
// request was applied. The protocol has no way to announce a shutdown, so the server closes each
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

// startDrain tells the connection to close soon, because the server is shutting down.
func (c *conn) startDrain() {
	c.draining.Store(true)
	_ = c.nc.SetReadDeadline(time.Now().Add(drainIdleTime)) // Fails only if the connection is already closed
}

// forceClose closes the connection without blocking, from any goroutine. It bypasses TLS, whose
// Close would send an alert and block on a client that does not read.
func (c *conn) forceClose() {
	nc := c.nc
	if t, ok := nc.(*tls.Conn); ok {
		nc = t.NetConn()
	}
	go func() { _ = nc.Close() }() // Close waits for the reader, which may be executing a request
}

// setDrainDeadline sets the read deadline of a draining connection. It returns false once
// drainTimeout has passed.
func (c *conn) setDrainDeadline(partial bool) bool {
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
// failed. The deadline from startDrain is too short for a partial request. A paused process can
// also see a timeout although a request arrived in time, so there is always a final read.
func (c *conn) setRetryDeadline(partial bool) bool {
	if partial {
		return c.setDrainDeadline(partial)
	}
	return c.nc.SetReadDeadline(time.Now().Add(finalReadTimeout)) == nil
}

// halfClose shuts down the write side and gives the client time to read the replies in flight.
// Closing a socket with unread input sends a TCP reset, which can destroy replies that the client
// has not read yet.
func (c *conn) halfClose() {
	if c.delayClose {
		c.discardInput(deniedCloseDelay)
	}
	c.writeMu.Lock() // The previous reply may still be queued
	ok := c.closeWrite()
	c.writeMu.Unlock()
	if ok {
		c.discardInput(drainTimeout)
	}
}

// closeWrite shuts down the write side and reports whether it succeeded.
func (c *conn) closeWrite() bool {
	closer, ok := c.nc.(interface{ CloseWrite() error })
	return ok && closer.CloseWrite() == nil
}

// discardInput reads and drops input until the client disconnects or d has passed.
func (c *conn) discardInput(d time.Duration) {
	err := c.nc.SetReadDeadline(time.Now().Add(d))
	for err == nil {
		_, err = c.nc.Read(c.buf)
	}
}

// isClientDone reports whether the client appears to have received replies to all its requests.
// That cannot be known for a pipelining client, which may have more in flight.
func (c *conn) isClientDone() bool {
	return len(c.requests) == 1 && !c.requests[0].quiet && c.r == c.w && c.skip == 0
}
