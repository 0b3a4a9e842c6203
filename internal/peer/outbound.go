package peer

import (
	"errors"
	"io"
	"math"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// maxCalls limits the calls in flight on a connection. Further ones fail with ErrBusy.
	// Calls to a node that does not respond would otherwise pile up until they time out.
	maxCalls = 16 << 10
	// An optional call starts only below these limits, which bound what waits for a slow node.
	maxCallsForOptional = 64
	maxBytesForOptional = 256 << 10
	// oneWayID is the ID of a request that needs no response. It matches no slot.
	oneWayID = echoID - 1
)

// outbound is a connection dialed by this node. It carries this node's requests and their
// responses. Calls may be queued on it before it is connected.
//
// Each call in flight has a slot. Three events can complete it: its response (handleResponse), its deadline
// (expireCalls) and the end of the connection (failCalls).
type outbound struct {
	framedConn
	remote       *remote
	bulk         bool   // The class is classBulk
	remoteBootID uint64 // Set before up
	// hasFinalFrame means that the remaining calls were not executed. Only the reader goroutine uses it.
	hasFinalFrame bool
	// successor is the connection that remote.maintainConn must dial next, or nil. Only that goroutine uses it.
	successor *outbound

	echoSentAt atomic.Int64 // Of the outstanding echo request, on the scale of clock.now; 0 if none
	echoTick   int64        // Tick of the last echo request; only the monitor goroutine uses it

	// Guarded by framedConn.mu. A call's ID is its slot index and the slot's generation, so a late
	// response matches no call. The goroutine that frees a slot completes its call.
	slots        []slot
	free         []uint32 // Indexes of the slots without a call
	numAwaited   int      // Calls and echo requests in flight that expect a prompt response
	callBytes    int      // In the bodies of the calls
	nextDeadline int64    // Lower bound on all call deadlines
	lastUsed     int64    // Tick of the last call
	retired      bool     // Accepts no new calls and closes when the last one completes
	closedIdle   bool     // Closed for being idle, not because the node failed
}

type slot struct {
	call *Call  // nil if the slot is free
	gen  uint32 // Incremented when the slot is freed
}

func newOutbound(to *remote) *outbound {
	t := to.transport
	o := &outbound{
		remote: to, nextDeadline: math.MaxInt64, lastUsed: t.clock.currentTick(), echoTick: t.clock.currentTick(),
	}
	o.init(t, to.detector)
	o.onUpChange = t.notifyLiveness
	return o
}

// startCall queues c, or completes it with an error. If the connection is retired, it returns false
// and leaves c untouched.
func (o *outbound) startCall(c *Call) bool {
	body := prepareBody(c.Body)
	deadline := o.clock.now() + int64(c.Timeout)
	o.mu.Lock()
	if o.retired {
		o.mu.Unlock()
		return false
	}
	var err error
	switch {
	case o.closed:
		err = ErrUnreachable
	case !o.hasSpaceFor(c):
		err = ErrBusy
		o.stats.Rejected++
	}
	if err != nil {
		o.mu.Unlock()
		c.completeCall(err)
		return true
	}
	o.stats.Calls++
	o.lastUsed = o.clock.currentTick()
	o.remote.transport.recordClientCall(c.Kind, o.lastUsed)
	if c.OneWay {
		o.queueFrame(&frame{typ: frameRequest, kind: c.Kind, id: oneWayID, body: c.Body}, body)
		o.flushQueue(false /* direct */) // The caller has more urgent work, and another call may share the write
		o.mu.Unlock()
		c.completeCall(nil)
		return true
	}
	o.nextDeadline = min(o.nextDeadline, deadline)
	if c.expectsPromptResponse() {
		o.addAwaited(o.lastUsed)
	}
	c.deadline, c.burst = deadline, o.burst
	c.extensions = 0
	id := o.allocSlot(c)
	o.queueFrame(&frame{typ: frameRequest, kind: c.Kind, id: id, body: c.Body}, body)
	o.flushQueue(o.numAwaited <= 1) // With other calls in flight, more are likely, so let the writer collect them
	o.mu.Unlock()
	o.clock.wakeBy(deadline)
	return true
}

// callsInFlight returns the number of calls that have not completed. o.mu must be held.
func (o *outbound) callsInFlight() int { return len(o.slots) - len(o.free) }

// AcceptsOptional reports whether an optional call may start on a connection that has this much in flight.
func AcceptsOptional(calls, bytes int) bool {
	return calls < maxCallsForOptional && bytes < maxBytesForOptional
}

// hasSpaceFor reports whether c may start. o.mu must be held.
func (o *outbound) hasSpaceFor(c *Call) bool {
	calls := o.callsInFlight()
	if c.Optional {
		return AcceptsOptional(calls, o.callBytes+o.queuedBytes)
	}
	return calls < maxCalls && !o.isQueueFull(len(c.Body))
}

// addAwaited records that one more response is due. o.mu must be held.
func (o *outbound) addAwaited(now int64) {
	o.numAwaited++
	if o.numAwaited == 1 {
		o.awaitingSince.Store(now)
	}
}

// removeAwaited undoes addAwaited. o.mu must be held.
func (o *outbound) removeAwaited() {
	o.numAwaited--
	if o.numAwaited == 0 {
		o.awaitingSince.Store(0)
	}
}

// expectsPromptResponse reports whether a missing response hints at a failed node. MsgWatch is a
// long poll. Gossip has its own timeouts, and pings would multiply its cost during a CPU shortage.
func (c *Call) expectsPromptResponse() bool { return c.Kind != MsgWatch && c.Kind != MsgGossip }

func (c *Call) completeCall(err error) {
	c.Err = err
	c.Done.CallDone(c)
}

// allocSlot stores c in a slot and returns its call ID. o.mu must be held.
func (o *outbound) allocSlot(c *Call) (id uint64) {
	var index uint32
	if n := len(o.free); n > 0 {
		index = o.free[n-1]
		o.free = o.free[:n-1]
	} else {
		index = uint32(len(o.slots))
		o.slots = append(o.slots, slot{})
	}
	s := &o.slots[index]
	s.call = c
	c.bytes = len(c.Body)
	o.callBytes += c.bytes
	return uint64(s.gen)<<32 | uint64(index)
}

// freeSlot empties a slot and returns its call. o.mu must be held.
func (o *outbound) freeSlot(index uint32) *Call {
	s := &o.slots[index]
	c := s.call
	s.call = nil
	s.gen++
	o.callBytes -= c.bytes
	o.free = append(o.free, index)
	if len(o.free) == len(o.slots) {
		o.nextDeadline = math.MaxInt64
	}
	if c.expectsPromptResponse() {
		o.removeAwaited()
	}
	return c
}

func (o *outbound) handleResponse(f *frame) {
	if f.id == echoID {
		o.handleEchoResponse()
		return
	}
	index, gen := uint32(f.id), uint32(f.id>>32)
	o.mu.Lock()
	if int(index) >= len(o.slots) || o.slots[index].gen != gen || o.slots[index].call == nil {
		o.mu.Unlock()
		return // The call has timed out
	}
	c := o.freeSlot(index)
	o.mu.Unlock()
	var err error
	if f.typ == frameRejection {
		c.Reply = c.Reply[:0]
		err = &RemoteError{Text: string(f.body)}
	} else {
		c.Reply = f.keepBody(c.Reply)
	}
	c.completeCall(err)
}

// needsCheckBefore reports whether a call may expire before until or o is about to close.
func (o *outbound) needsCheckBefore(until int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.nextDeadline < until || o.retired || o.isRemoteStopping()
}

// expireCalls fails the calls whose deadline has passed. now is on the scale of clock.now.
// A call that sets Call.Peers gets a limited number of further timeouts while its node is busy. That check takes no
// lock of this package, so it can run under o.mu.
func (o *outbound) expireCalls(now int64) {
	var list *Call
	o.mu.Lock()
	if now >= o.nextDeadline {
		o.nextDeadline = math.MaxInt64
		for index := range o.slots {
			switch c := o.slots[index].call; {
			case c == nil:
			case c.deadline <= now && c.ShouldExtend(o.remote.id, c.extensions):
				c.extensions++
				c.deadline = now + int64(c.Timeout)
				o.nextDeadline = min(o.nextDeadline, c.deadline)
			case c.deadline <= now:
				o.freeSlot(uint32(index))
				c.next = list
				list = c
				o.stats.Timeouts++
			default:
				o.nextDeadline = min(o.nextDeadline, c.deadline)
			}
		}
	}
	o.mu.Unlock()
	// An idle gateway makes only calls that expect no prompt response. It must still find a dead connection before
	// its next client does.
	if list != nil && o.up.Load() && o.gateway {
		o.sendPing()
	}
	failAll(list, ErrTimeout)
}

func failAll(list *Call, err error) {
	for c := list; c != nil; {
		next := c.next
		c.next = nil
		c.completeCall(err)
		c = next
	}
}

// idleTimeoutTicks is the time without calls after which maybeRetire may close a connection.
const idleTimeoutTicks = int64(30 * time.Second / tick)

// maybeRetire closes an idle connection if it is a bulk connection, or if the Transport need not stay
// connected to the node (shouldKeepConn). If the other node is stopping, it
// blocks new calls and closes the connection once those in flight have completed.
func (o *outbound) maybeRetire(now int64) {
	stopping := o.isRemoteStopping()
	o.mu.Lock()
	idle := o.callsInFlight() == 0
	unused := idle && now-o.lastUsed > idleTimeoutTicks
	if stopping || (o.bulk && unused) {
		o.retired = true
	}
	finished := o.retired && idle
	o.mu.Unlock()
	switch {
	case finished && stopping:
		o.closeWithError(errPeerStopping)
	case finished:
		o.closeWithError(errIdle)
	case unused && o.up.Load():
		o.remote.closeIfIdle(o)
	}
}

// isRemoteStopping reports whether Transport.MarkStopping was called for the connected process.
func (o *outbound) isRemoteStopping() bool {
	return o.up.Load() && o.remoteBootID == o.remote.stoppingBootID.Load()
}

// failCalls closes the connection and fails all its calls. A call in the current burst never
// reached the writer, so it was certainly not sent and fails with ErrUnreachable.
func (o *outbound) failCalls() {
	var unsent, lost *Call
	o.closeWithError(errStopped)
	o.mu.Lock()
	for index := range o.slots {
		c := o.slots[index].call
		if c == nil {
			continue
		}
		o.freeSlot(uint32(index))
		list := &lost
		if c.burst == o.burst || o.hasFinalFrame {
			list = &unsent
		} else {
			o.stats.Lost++
		}
		c.next = *list
		*list = c
	}
	o.sendBuf, o.largeFrames = nil, nil
	o.mu.Unlock()
	failAll(unsent, ErrUnreachable)
	failAll(lost, ErrConnLost)
}

// readResponses completes calls as their responses arrive, until the connection ends.
func (o *outbound) readResponses() error {
	o.mu.Lock()
	if !o.bulk && !o.closedIdle { // closeIfIdle may already have set presumedBootID
		o.remote.setPresumedBootID(0) // The connection now determines liveness
	}
	o.mu.Unlock()
	err := o.readFrames(func(f *frame) error {
		switch f.typ {
		case frameResponse, frameRejection:
			o.handleResponse(f)
		case frameRequest:
			return errFrameType // Requests travel only from dialer to listener
		case frameHeartbeat:
			if f.id == pingID {
				o.handlePing()
			}
			if f.id == finalID {
				o.hasFinalFrame = true
				return errPeerStopping
			}
		}
		return nil
	}, func() bool {
		if o.awaitingSince.Load() == 0 {
			runtime.Gosched() // No more responses are due, so let the woken callers run first
		}
		return false
	})
	if errors.Is(err, io.EOF) {
		return errClosedByPeer
	}
	return err
}
