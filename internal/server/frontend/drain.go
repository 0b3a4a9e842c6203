package frontend

import (
	"errors"
	"net"
	"sync/atomic"
	"time"
)

// A drain closes a connection on purpose, for example in a shutdown, when Redis Sentinel clients must move to
// another node, or on a node that cannot serve.
// Every request that took effect gets its reply, and no other request takes effect.
//
// The standard protocols cannot announce a close, and libraries resend what has no reply. Some resend a whole
// pipeline, and some continue a transaction on the new connection. A drain therefore ends at the first of
// these moments:
//
//  1. The client is idle, or has paused to wait for its replies. It is not in a transaction.
//  2. drainTimeout has passed, and the client is not in a transaction.
//  3. transactionTimeout has passed.
//
// In the last two cases the drain is overdue, and the rest of the pipeline does not run. It gets errors,
// unless the library resends only unanswered requests or the client never stops sending (Conn.finishDrain).
const (
	// drainIdleTime is how long a client must be idle before its connection closes. It exceeds a round trip,
	// even between sites.
	drainIdleTime = 100 * time.Millisecond
	// finalReadTimeout limits the last check for input before a draining connection closes.
	// It is short, because the check only has to find input that has already arrived.
	finalReadTimeout = 10 * time.Millisecond
	// pauseTimeout is how long a trickle of input can be one pipeline. redis-rb writes each request separately.
	pauseTimeout = 500 * time.Millisecond
	// These two leave time for one request of the default timeout within a graceful shutdown.
	// See docs/decisions/requests.md#closing-a-connection.
	drainTimeout       = 2 * time.Second
	transactionTimeout = 4 * time.Second
	// DeliveryTimeout is how long a shutdown waits for clients that do not read their replies.
	DeliveryTimeout = transactionTimeout + DefaultRequestTimeout
)

// ErrDraining is the error of the requests that a drain leaves out.
var ErrDraining = errors.New("the server is closing this connection; reconnect")

// DrainClients drains the connections that ln has accepted. It does not wait.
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

// drainState is what a connection knows about its drain, and about how its client would react to a close.
type drainState struct {
	// The protocol sets these fields.
	DrainNotice       string // Sent before the connection closes in a drain
	InTransaction     bool   // The next requests depend on state that a new connection would lack
	ResendsUnanswered bool   // The library repeats no request that has had its reply

	hasPipelined bool // The client has ever sent a request before it had the previous reply
	hasInputLeft bool // The drain became overdue while requests were waiting
	isFinalRead  bool // The current read is the last check for input; see Conn.read

	// drainStart is 0 until the drain starts, and is then Server.Uptime plus 1. Any goroutine may set it, once.
	drainStart atomic.Int64
}

// IsDraining reports whether the connection is about to close.
func (d *drainState) IsDraining() bool { return d.drainStart.Load() != 0 }

// drainAge requires that the drain has started. now is Server.Uptime.
func (d *drainState) drainAge(now time.Duration) time.Duration {
	return now - time.Duration(d.drainStart.Load()-1)
}

// timeUntilOverdue requires that the drain has started. now is Server.Uptime.
func (d *drainState) timeUntilOverdue(now time.Duration) time.Duration {
	if d.InTransaction {
		return transactionTimeout - d.drainAge(now)
	}
	return drainTimeout - d.drainAge(now)
}

// pauseCheck is what a connection knew before it ran its buffered requests.
type pauseCheck struct {
	hadPipelined bool
	wasDraining  bool
	hasPaused    bool // awaitPause found a pause; implies wasDraining
}

// confirmPause reports whether the connection drains and its client is waiting for replies. It is called
// after the buffered requests have run, because only then is it known whether they were a pipeline. There are
// three kinds of client:
//
//   - One that has never pipelined waits as soon as it has a reply to receive, unless the drain began during this
//     batch.
//   - One whose first pipeline has just run may still be sending it, so it needs another check.
//   - One that was known to pipeline waits only if awaitPause has found a pause.
func (d *drainState) confirmPause(before pauseCheck, hasReplies bool) bool {
	switch {
	case !d.IsDraining():
		return false
	case !d.hasPipelined: // Until the client has its reply, it sends no other request
		// If the drain began during the batch, awaitPause has not run, and the request may be the first of a pipeline.
		mayStartPipeline := !before.wasDraining && !d.ResendsUnanswered
		return before.hasPaused || (hasReplies && !mayStartPipeline)
	case !before.hadPipelined && !d.ResendsUnanswered: // awaitPause was too brief for a pipeline
		return false
	}
	return before.hasPaused
}

// StartDrain tells the connection to close soon, so that its client moves to another server. Any goroutine
// may call it.
func (c *Conn) StartDrain() {
	if c.drainStart.CompareAndSwap(0, int64(c.s.Uptime())+1) {
		_ = c.nc.SetReadDeadline(time.Now().Add(drainIdleTime)) // Fails only if the connection is already closed
	}
}

// IsOverdue reports whether a drain forbids the next request. A protocol that runs several requests one
// at a time must check it between them.
func (c *Conn) IsOverdue() bool { return c.IsDraining() && c.timeUntilOverdue(c.s.Uptime()) <= 0 }

// MustInterrupt reports whether a drain has no time left for the remaining steps of a request.
func (c *Conn) MustInterrupt() bool {
	return c.IsDraining() && c.drainAge(c.s.Uptime()) >= transactionTimeout
}

// setDrainDeadline sets the read deadline of a draining connection. It returns false if the connection
// must close.
func (c *Conn) setDrainDeadline(idleTime time.Duration) bool {
	timeout := c.timeUntilOverdue(c.s.Uptime())
	if timeout <= 0 {
		return false
	}
	if !c.reader.isMidRequest && !c.InTransaction {
		timeout = idleTime
	}
	return c.nc.SetReadDeadline(time.Now().Add(timeout)) == nil
}

// checkForPause is called before the buffered requests run. It waits only on a draining connection.
func (c *Conn) checkForPause() pauseCheck {
	check := pauseCheck{hadPipelined: c.hasPipelined, wasDraining: c.IsDraining()}
	if check.wasDraining {
		check.hasPaused = c.awaitPause()
	}
	return check
}

// awaitPause collects input without running it. It reports whether the client then waits for its replies.
// A trickle that outlasts pauseTimeout consists of independent requests, so it counts as a pause too.
// collectInput returns true if no more input is waiting, and false if the buffer can hold no more.
func (c *Conn) awaitPause() bool {
	if c.ResendsUnanswered { // A close amid its pipeline repeats no request that has run, so no pause is needed
		return true
	}
	gap := finalReadTimeout
	if c.hasPipelined {
		gap = drainIdleTime
	}
	deadline := time.Now().Add(pauseTimeout)
	for c.collectInput(maxGatherBytes) && !c.IsOverdue() {
		before := c.in.unparsedLen()
		time.Sleep(gap)
		isExhausted := c.collectInput(maxGatherBytes)
		received := c.in.unparsedLen() - before
		if isExhausted && received == 0 {
			return true
		}
		if time.Now().After(deadline) {
			return isExhausted && received < SmallBuffer
		}
		gap = drainIdleTime
	}
	return false
}

// isClientDone reports whether the client has the replies to everything that it has begun to send.
// Quiet means that the last batch began with a request that expects no reply, so the client may not be waiting.
// Skip counts the bytes of a rejected request that have yet to be discarded.
func (c *Conn) isClientDone() bool {
	hasPartialRequest := !c.in.isEmpty() || c.Skip != 0
	return !c.exec.last.Quiet && !hasPartialRequest && !c.InTransaction
}

// cutsPipeline reports whether a drain ends amid a pipeline that the library might repeat as a whole.
func (c *Conn) cutsPipeline() bool {
	return c.IsOverdue() && c.hasInputLeft && !c.ResendsUnanswered
}
