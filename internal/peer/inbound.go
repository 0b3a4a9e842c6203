package peer

import (
	"errors"
	"net/netip"

	"unkai/internal/core/kv"
)

// At these limits on unfinished requests, a connection stops reading (backpressure).
const (
	// Each open request holds its body in memory.
	maxOpenRequestBytes = MaxBodyLen
	// A connection admits one open request for this many bytes of its queue limit. Unless the process has little
	// memory, the resulting count equals maxCalls. With a lower count, a slow disk would leave small requests unread.
	// Health checks would wait behind them, and a healthy link would appear slow.
	queueBytesPerRequest = maxQueuedBytes / maxCalls
	// A stalled node admits fewer. Its open reads and prepares hold values until the disk recovers, and the
	// account counts only the large ones.
	maxOpenWhileStalled = 1024
)

// errStalled rejects the requests beyond those limits; see Config.IsStalled.
// A node is stalled while it cannot complete writes. It keeps reading then, because heartbeats and status
// requests would otherwise wait behind requests that never finish.
var errStalled = errors.New("this node is not completing its requests; its disk may hang")

// inbound is a connection dialed by another node, which sends its requests over it.
//
// Its reader goroutine passes each request to the Handler for its kind. The handler responds later, from
// any goroutine, and the request is open until then. A stopping node drains the connection: it responds to
// the open requests, and then sends a final frame.
type inbound struct {
	framedConn
	transport   *Transport
	from        kv.NodeID
	remoteHost  string
	remoteIP    netip.Addr
	isPlaintext bool
	// isTrusted means that Config.Admit has accepted a request of the current read. Only the reader uses it.
	isTrusted bool

	// Guarded by framedConn.mu.
	open      int      // Requests without a response
	finishing bool     // Drain as soon as open is 0
	batching  *Request // The latest request, if SendResponse leaves its flush to the reader
}

func newInbound(t *Transport, from kv.NodeID, class connClass) *inbound {
	i := &inbound{transport: t, from: from}
	t.mu.Lock()
	// The handshake has claimed the dialer's ID. The claim holds the failure detector that its connections share.
	i.init(t, t.claims[claimKey{from, class.isGateway()}].detector)
	t.mu.Unlock()
	i.gateway = class.isGateway()
	return i
}

// closeWhenIdle closes the connection once all received requests have their responses.
func (i *inbound) closeWhenIdle() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.finishing = true
	i.drainIfDone()
}

func (i *inbound) drainIfDone() {
	if i.finishing && i.open == 0 {
		i.startDrain()
	}
}

// readRequests passes incoming requests to their handlers until the connection ends.
func (i *inbound) readRequests() error {
	return i.readFrames(func(f *frame) error {
		switch f.typ {
		case frameRequest:
			return i.dispatchRequest(f)
		case frameResponse, frameRejection:
			return errFrameType
		case frameHeartbeat:
			if f.id == pingID {
				i.handlePing()
			}
		}
		return nil
	}, func() bool {
		i.isTrusted = false
		return i.flushResponses()
	})
}

// checkSender calls Config.Admit, which decides whether a host may send requests without TLS. The requests of one read
// have arrived together, so the check is skipped for the rest of a read once it has passed.
func (i *inbound) checkSender() (err error) {
	if admit := i.transport.cfg.Admit; !i.isTrusted && i.isPlaintext && admit != nil {
		err = admit(i.from, i.gateway, i.remoteIP)
		i.isTrusted = err == nil
	}
	return err
}

// flushResponses runs after the last frame of each read. Its flush is direct: if the writer goroutine is idle,
// the reader tries a non-blocking write itself. For earlier responses, admitRequest has already woken the
// writer, which sends all frames that are queued by the time it runs.
func (i *inbound) flushResponses() (written bool) {
	if i.batching == nil { // Only the reader writes this field, so it needs no lock here
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.batching = nil
	return i.flushQueue(true /* direct */)
}

// dispatchRequest passes a request to its handler, or rejects it. An error closes the connection.
func (i *inbound) dispatchRequest(f *frame) error {
	req, _ := i.transport.requests.Get().(*Request)
	if req == nil {
		req = new(Request)
	}
	err := i.admitRequest(req, f)
	if errors.Is(err, errDrained) {
		return nil // The final frame tells the caller that the request was not executed
	} else if err != nil && !errors.Is(err, errStalled) {
		return err
	}
	if err == nil && f.kind != msgEcho {
		err = i.checkSender()
	}
	req.FromGateway = i.gateway
	req.buf = f.keepBody(req.buf)
	req.From = i.from
	req.Kind = f.kind
	req.Body = req.buf
	req.id = f.id
	req.chargedBytes = len(f.body)
	req.responder = i
	switch h := i.transport.handlers[f.kind]; {
	case err != nil:
		req.RejectError(err)
	case f.kind == msgEcho:
		req.Respond(req.Body[:min(len(req.Body), maxEchoBytes)])
	case h == nil:
		req.Reject("unsupported request type")
	case i.gateway && !isAllowedForGateways(f.kind):
		req.Reject("gateways may only send client operations")
	default:
		h.Serve(req)
	}
	return nil
}

// admitRequest blocks until the connection is below its limits, then counts the request as open.
// On a stalled node, it blocks only while the send queue is full. Otherwise a request beyond the limits gets
// errStalled, unless it is diagnostic. After errStalled the request is open too, and the caller must reject it.
func (i *inbound) admitRequest(req *Request, f *frame) (err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for !i.hasCapacity(len(f.body)) && !i.closed && !i.draining {
		if i.transport.isStalled() && !i.isQueueFull(0) {
			if !isDiagnostic(f.kind) {
				err = errStalled
			}
			break
		}
		i.flushQueue(false /* direct */)
		i.readerBlocked = true
		i.readerCond.Wait()
	}
	if i.closed {
		return errStopped
	}
	if i.draining {
		return errDrained
	}
	i.open++
	i.openBytes += len(f.body)
	i.updateCharge() // Open requests and unsent frames count toward Config.Memory
	// If the handler of one of these kinds responds while the reader is still at this request, SendResponse only
	// queues the response. The reader flushes it at the next request, or at the end of the read (flushResponses).
	if f.kind == MsgReplica || f.kind == MsgReads || f.kind == MsgHold {
		i.batching = req
	} else { // Other kinds may be slow, so do not delay their responses
		i.batching = nil
	}
	i.flushQueue(false /* direct */) // Earlier responses must not wait for this request
	return err
}

func isAllowedForGateways(k Kind) bool {
	return k == MsgOperations || k == MsgReads || k == MsgWatch || k == MsgHealth || k == MsgHold
}

// isDiagnostic reports whether a stalled connection serves a kind. The handlers of these kinds have
// their own limits.
func isDiagnostic(k Kind) bool {
	return k == msgEcho || k == MsgHealth || k == MsgControl || k == MsgGossip || k == MsgHandover
}

func (t *Transport) isStalled() bool { return t.cfg.IsStalled != nil && t.cfg.IsStalled() }

// resumeReader makes a blocked reader check again whether it must wait.
func (i *inbound) resumeReader() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.wakeReader()
}

// hasCapacity reports whether a request of the given size may be admitted. The limits on open
// requests always allow one.
func (i *inbound) hasCapacity(bytes int) bool {
	maxBytes := maxOpenRequestBytes
	if i.queueLimit < maxQueuedBytes { // The process has little memory
		maxBytes = i.queueLimit
	}
	maxRequests := i.queueLimit / queueBytesPerRequest
	if i.open >= maxOpenWhileStalled && i.transport.isStalled() {
		maxRequests = maxOpenWhileStalled
	}
	isBelowLimits := i.open < maxRequests && i.openBytes+bytes <= maxBytes
	return !i.isQueueFull(0) && (i.open == 0 || isBelowLimits)
}

// SendResponse implements Responder.
func (i *inbound) SendResponse(req *Request, reply []byte, rejected bool) {
	f := &frame{typ: frameResponse, kind: req.Kind, id: req.id, body: reply}
	if rejected {
		f.typ = frameRejection
	}
	if len(reply) > MaxBodyLen {
		f.body = nil // Send an empty response. A rejection would wrongly claim that nothing was executed.
	}
	body := prepareBody(f.body)
	i.mu.Lock()
	if !i.closed && req.id != oneWayID {
		i.queueFrame(f, body)
	}
	i.open--
	i.openBytes -= req.chargedBytes
	if req != i.batching {
		i.flushQueue(i.open == 0) // Try to write directly if no other response is about to follow
	}
	i.updateCharge()
	i.drainIfDone()
	i.wakeReader()
	i.mu.Unlock()

	req.Body = nil
	if cap(req.buf) > LargeBodyLen {
		req.buf = nil
	}
	i.transport.requests.Put(req)
}
