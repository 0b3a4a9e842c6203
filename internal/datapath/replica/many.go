package replica

import (
	"cmp"
	"encoding/binary"
	"iter"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// A msgMany carries the reads or the accepts of many keys, so that they share a frame, a timeout and a response.
//
//	Request:  1 type, 4 budget, and for each call: 2 length, its request
//	Response: for each call, in any order: 2 index, 4 length, its response
//
// The budget limits the total size of the values in the response. A response omits a value that does
// not fit, but still reports its size; see Call.IsValueOmitted.

// MaxCallsPerMessage limits the calls of one message. A replica serves no more, so the limit is part of the wire
// format.
const MaxCallsPerMessage = 1024

// message is a msgMany and its response.
type message struct {
	peer.Call
	isAnswered []bool // For each call
}

func (m *message) add(msg msgType, c *Call) {
	if len(m.isAnswered) == 0 {
		m.Body = wire.AppendU32(append(m.Body[:0], byte(msgMany)), 0)
	}
	m.isAnswered = append(m.isAnswered, false)
	start := len(m.Body)
	m.Body = appendRequest(wire.AppendU16(m.Body, 0), msg, c)
	binary.LittleEndian.PutUint16(m.Body[start:], uint16(len(m.Body)-start-2))
}

// reset empties a completed message. It keeps only small buffers, because each batch in flight has its messages.
func (m *message) reset() {
	m.isAnswered = m.isAnswered[:0]
	m.Err = nil
	if cap(m.Body)+cap(m.Reply) > maxPooledBuffer/8 {
		m.Body, m.Reply = nil, nil
	}
}

// responses yields the index of each call of a completed message once, after it has put the response into that call.
// The calls from the first invalid entry on have failed, as have those that the response lacks.
func (m *message) responses(msg msgType, from kv.NodeID, callAt func(int) *Call) iter.Seq[int] {
	return func(yield func(int) bool) {
		for r := wire.NewReader(m.Reply); m.Err == nil && r.Len() > 0; {
			i := int(r.U16())
			response := r.Next(int(r.U32()))
			isExpected := i < len(m.isAnswered) && !m.isAnswered[i]
			if r.Failed() || !isExpected || readResponse(response, msg, callAt(i)) != nil {
				break
			}
			m.isAnswered[i] = true
			if !yield(i) {
				return
			}
		}
		for i, isAnswered := range m.isAnswered {
			if isAnswered {
				continue
			}
			callAt(i).failRemotely(msg, from, cmp.Or(m.Err, wire.ErrMalformed))
			if !yield(i) {
				return
			}
		}
	}
}

// ReadEntry decodes the next call of a request into c.
func ReadEntry(r *wire.Reader, c *Call) (msgType, error) {
	msg, err := readRequest(r.Next(int(r.U16())), c)
	if err == nil && msg != msgRead && msg != msgAccept {
		return 0, wire.ErrMalformed
	}
	return msg, err
}

// AppendEntryResponse adds the response to call i to that of its message.
func AppendEntryResponse(dst []byte, i int, msg msgType, c *Call) []byte {
	dst = wire.AppendU16(dst, uint16(i))
	start := len(dst)
	dst = appendResponse(wire.AppendU32(dst, 0), msg, c)
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

// Reads is a message with direct reads. The caller adds them, sets Done and calls Remotes.SendReads. The message is
// the only state of its reads, so the caller decodes their responses on its own goroutine.
type Reads struct {
	message
	To     kv.NodeID
	budget int
}

// Add appends a read. Its quota adds to the bytes that the values of the response may have together.
func (m *Reads) Add(c *Call, quota int) {
	m.add(msgRead, c)
	m.budget = min(m.budget+quota, kv.MaxValueLen)
	binary.LittleEndian.PutUint32(m.Body[1:], uint32(m.budget))
}

// SendReads calls Local.Read on another node for each read of m. It notifies m.Done, possibly before it returns.
func (r *Remotes) SendReads(m *Reads) {
	remote := r.Get(m.To)
	m.Kind = r.kind()
	m.Timeout = remote.callTimeout(len(m.Body)) + LongReadTimeout(len(m.isAnswered))
	r.Network.Call(m.To, &m.Call)
}

// Responses yields the index of each read of a completed message once, with its response in c. A value is valid
// until Reset.
func (m *Reads) Responses(c *Call) iter.Seq[int] {
	return m.responses(msgRead, m.To, func(int) *Call { return c })
}

// Reset empties a completed message.
func (m *Reads) Reset() {
	m.reset()
	m.budget = 0
}

// An accept shares a message if its value is small. A message holds only a few accepts, because its response waits for
// the last of them.
const (
	maxSharedValue       = 4 << 10
	maxAcceptsPerMessage = 32
)

// Accepts collects accepts for one node. Each completes through its Done handler, as after Remote.Accept.
type Accepts struct {
	message
	remote *Remote
	calls  []*Call
}

var acceptsPool = sync.Pool{New: func() any { return new(Accepts) }}

// NewAccepts returns an empty message to a node, which must be at topology.SharedAcceptsLevel.
func (r *Remotes) NewAccepts(to kv.NodeID) *Accepts {
	m := acceptsPool.Get().(*Accepts)
	m.remote = r.Get(to)
	return m
}

// MayShareMessage reports whether an accept may be added to Accepts. An optional call needs its own message, so that a
// busy connection can drop it without the others.
func (c *Call) MayShareMessage() bool {
	return !c.Optional && len(c.Item.Value) <= maxSharedValue && len(c.Patch) <= maxSharedValue
}

// To returns the message's node.
func (m *Accepts) To() kv.NodeID { return m.remote.to }

// Add copies an accept into the message, and reports whether the message is full.
func (m *Accepts) Add(c *Call) (isFull bool) {
	c.Status, c.Err = Pending, nil
	m.add(msgAccept, c)
	m.calls = append(m.calls, c)
	return len(m.calls) == maxAcceptsPerMessage
}

// Send sends the message, which the caller must not use afterwards. The calls may complete before it returns.
func (m *Accepts) Send() {
	r := m.remote
	m.Kind = r.cfg.kind()
	m.Timeout = r.callTimeout(len(m.Body))
	m.Peers = r.cfg.Peers
	m.Done = m
	r.cfg.Network.Call(r.to, &m.Call)
}

// CallDone completes the message's calls.
func (m *Accepts) CallDone(*peer.Call) {
	for i := range m.responses(msgAccept, m.To(), func(i int) *Call { return m.calls[i] }) {
		m.calls[i].Done.OnCallDone(m.calls[i])
	}
	clear(m.calls)
	m.calls = m.calls[:0]
	m.reset()
	acceptsPool.Put(m)
}
