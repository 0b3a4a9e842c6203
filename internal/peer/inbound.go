package peer

import (
	"errors"

	"unkai"
)

// What one connection may have open before no more is read from it.
const (
	maxServed      = 1024
	maxServedBytes = MaxBodyLen
)

// inbound is a connection that another node dialled: its questions, and this
// node's answers.
type inbound struct {
	wire
	port *Transport
	from unkai.NodeID

	// Guarded by wire.mu.
	open      int // requests without an answer
	openBytes int
	ending    bool     // it is drained as soon as nothing is open
	serving   *Request // the reader is about to send its answer with others
}

func newInbound(p *Transport, from unkai.NodeID, l lane) *inbound {
	i := &inbound{port: p, from: from}
	p.mu.Lock()
	i.init(p, p.claims[claimant{from, l.ofGateway()}].silence)
	p.mu.Unlock()
	i.gateway = l.ofGateway()
	return i
}

// finish ends the connection when all that has arrived is answered.
func (i *inbound) finish() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ending = true
	i.drainIfDone()
}

func (i *inbound) drainIfDone() {
	if i.ending && i.open == 0 {
		i.drain()
	}
}

// read takes the questions that come, and hands them to the rooms.
func (i *inbound) read() error {
	return i.frames(func(f frame) error {
		switch f.what {
		case question:
			return i.serve(f)
		case answer, refusal:
			return errWhat
		case beat:
			if i.gateway || f.id == ping { // those of earlier releases do not say that they ask
				i.asks()
			}
		}
		return nil
	}, i.through)
}

// through sends the answers to what has come together.
func (i *inbound) through() (written bool) {
	if i.serving == nil { // only the reader changes that
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.serving = nil
	return i.send(true)
}

func (i *inbound) serve(f frame) error {
	q, _ := i.port.requests.Get().(*Request)
	if q == nil {
		q = new(Request)
	}
	if err := i.admit(q, f); errors.Is(err, errDrained) {
		return nil // the caller will see the connection end
	} else if err != nil {
		return err
	}
	q.own = append(q.own[:0], f.body...)
	q.From, q.Kind, q.Body = i.from, f.kind, q.own
	q.id, q.begun, q.to = f.id, len(f.body), i
	switch h := i.port.handlers[f.kind]; {
	case h == nil:
		q.Reject("unsupported request type")
	case i.gateway && f.kind != MsgOperations && f.kind != MsgReads && f.kind != MsgWatch:
		q.Reject("gateways may only send client operations")
	default:
		h.Serve(q)
	}
	return nil
}

// admit counts a request, when there is room for it.
func (i *inbound) admit(q *Request, f frame) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	for !i.hasRoom(len(f.body)) && !i.closed && !i.drained {
		i.send(false)
		i.blocked = true
		i.room.Wait()
	}
	if i.closed {
		return errStopped
	}
	if i.drained {
		return errDrained
	}
	i.open++
	i.openBytes += len(f.body)
	i.count.Served++
	if i.serving = q; f.kind != MsgReplica && f.kind != MsgReads { // that may take long
		i.serving = nil
	}
	i.send(false) // what was answered before does not wait for this
	return nil
}

// hasRoom reports whether one more request may be open. One always may.
func (i *inbound) hasRoom(bytes int) bool {
	return !i.full(0) && (i.open == 0 || i.open < maxServed && i.openBytes+bytes <= maxServedBytes)
}

// SendResponse sends an answer; see Asker.
func (i *inbound) SendResponse(q *Request, reply []byte, refused bool) {
	f := frame{what: answer, kind: q.Kind, id: q.id, body: reply}
	if refused {
		f.what = refusal
	}
	if len(reply) > MaxBodyLen {
		f.body = nil // no answer that makes sense; and no refusal, for it may have been acted on
	}
	body := pack(f.body)
	i.mu.Lock()
	if !i.closed {
		i.put(f, body)
	}
	i.open--
	i.openBytes -= q.begun
	if q != i.serving {
		i.send(i.open == 0)
	}
	i.drainIfDone()
	i.wakeReader()
	i.mu.Unlock()

	q.Body = nil
	if cap(q.own) > LargeBodyLen {
		q.own = nil
	}
	i.port.requests.Put(q)
}
