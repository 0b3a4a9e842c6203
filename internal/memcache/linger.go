package memcache

import (
	"crypto/tls"
	"time"
)

// A client that sends a request just when its connection is closed gets no answer, and
// cannot know whether the request was carried out. The protocol has no word for going
// away, so the server looks for a moment at which the client is unlikely to wait for
// anything: right after the answer to a request that came alone, since the client has
// yet to read it; or when nothing has come for a while.
const (
	// quietFor is how long nothing may have come: longer than a request and its answer
	// are on their way, also between sites.
	quietFor = 100 * time.Millisecond
	// lingerFor is how long a client that never pauses is listened to, and one in the
	// middle of a request.
	lingerFor = time.Second
	// lookFor is how long the last look takes, at what has come meanwhile.
	lookFor = 10 * time.Millisecond
)

// interrupt has a connection end soon, because the server is closing.
func (c *conn) interrupt() {
	c.leaving.Store(true)
	_ = c.nc.SetReadDeadline(time.Now().Add(quietFor)) // if it cannot be set, the connection is gone
}

// cut ends the connection at once, from any goroutine. By TLS, Close would say so first, and
// wait for a client that takes nothing.
func (c *conn) cut() {
	nc := c.nc
	if t, ok := nc.(*tls.Conn); ok {
		nc = t.NetConn()
	}
	go func() { _ = nc.Close() }() // it waits for the reader, who may be answering
}

// linger sets the deadline for reading of a connection that is leaving. It reports
// false when it has lingered for long enough.
func (c *conn) linger(half bool) bool {
	now := time.Now()
	if c.leaveBy.IsZero() {
		c.leaveBy = now.Add(lingerFor)
	}
	by := c.leaveBy
	if quiet := now.Add(quietFor); !half && quiet.Before(by) {
		by = quiet
	}
	return now.Before(by) && c.nc.SetReadDeadline(by) == nil
}

// again sets the deadline for a second read of a connection that is leaving, after the
// first has come to its end. The one that the interrupt has set knows nothing of halves.
// And a process that stood still while a request came is told that the time is up: so
// there is a last look.
func (c *conn) again(half bool) bool {
	if half {
		return c.linger(half)
	}
	return c.nc.SetReadDeadline(time.Now().Add(lookFor)) == nil
}

// part tells the client that no more replies will come, and lets it read those that are
// on their way: a connection that is closed with requests unread is reset, and replies
// that the client has not read yet can go with it.
func (c *conn) part() {
	if c.dallies {
		c.discard(dallyFor)
	}
	c.sending.Lock() // the reply before may still wait to be sent
	ok := c.closeWrite()
	c.sending.Unlock()
	if ok {
		c.discard(lingerFor)
	}
}

// closeWrite ends the replies, and reports whether it could.
func (c *conn) closeWrite() bool {
	half, ok := c.nc.(interface{ CloseWrite() error })
	return ok && half.CloseWrite() == nil
}

// discard reads what comes until the client hangs up, or for so long.
func (c *conn) discard(d time.Duration) {
	err := c.nc.SetReadDeadline(time.Now().Add(d))
	for err == nil {
		_, err = c.nc.Read(c.buf)
	}
}

// satisfied reports whether the client has just been sent the answer to all that it has
// asked, as far as can be seen: one that sends several requests at once may have sent
// more.
func (c *conn) satisfied() bool {
	return len(c.requests) == 1 && !c.requests[0].quiet && c.r == c.w && c.skip == 0
}
