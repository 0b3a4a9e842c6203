package replica

import (
	"cmp"
	"encoding/binary"
	"iter"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// A msgReadMany carries the reads of many keys.
//
//	Request:  1 type, 4 budget, and for each read: 2 length, a msgRead request
//	Response: for each read, in any order: 2 index, 4 length, a msgRead response
//
// The budget limits the total size of the values in the response. A response omits a value that does
// not fit, but still reports its size; see Call.IsValueOmitted.

// MaxReadsPerMessage limits the reads of one message. A replica serves no more, so the limit is part of the wire
// format.
const MaxReadsPerMessage = 1024

// Reads is a msgReadMany and its response. The caller adds the reads, sets Done and calls Remotes.SendReads. The
// message is the only state of its reads, so they complete together, and the caller decodes them on its own goroutine.
type Reads struct {
	peer.Call
	isAnswered []bool // For each read
	budget     int
}

// Add appends a read. Its quota adds to the bytes that the values of the response may have together.
func (m *Reads) Add(c *Call, quota int) {
	if len(m.isAnswered) == 0 {
		m.Body = wire.AppendU32(append(m.Body[:0], byte(msgReadMany)), 0)
	}
	m.isAnswered = append(m.isAnswered, false)
	m.budget = min(m.budget+quota, unkai.MaxValueLen)
	binary.LittleEndian.PutUint32(m.Body[1:], uint32(m.budget))
	start := len(m.Body)
	m.Body = appendRequest(wire.AppendU16(m.Body, 0), msgRead, c)
	binary.LittleEndian.PutUint16(m.Body[start:], uint16(len(m.Body)-start-2))
}

// Reset empties a completed message. It keeps only small buffers, because each multi-get in flight has a message.
func (m *Reads) Reset() {
	m.isAnswered = m.isAnswered[:0]
	m.budget = 0
	m.Err = nil
	if cap(m.Body)+cap(m.Reply) > maxPooledBuffer/8 {
		m.Body, m.Reply = nil, nil
	}
}

// SendReads calls Local.Read on another node for each read of m. It notifies m.Done, possibly before it returns.
func (r *Remotes) SendReads(to unkai.NodeID, m *Reads) {
	remote := r.Get(to)
	m.Kind = remote.kind
	m.Timeout = remote.callTimeout(len(m.Body)) + LongReadTimeout(len(m.isAnswered))
	r.Network.Call(to, &m.Call)
}

// Responses yields the index of each read of a completed message once, with its response in c. A value is valid
// until Reset. The reads from the first invalid entry on have failed, as have those that the response lacks.
func (m *Reads) Responses(c *Call) iter.Seq[int] {
	return func(yield func(int) bool) {
		for r := wire.NewReader(m.Reply); m.Err == nil && r.Len() > 0; {
			i := int(r.U16())
			response := r.Next(int(r.U32()))
			c.Err = nil
			isExpected := i < len(m.isAnswered) && !m.isAnswered[i]
			if r.Failed() || !isExpected || readResponse(response, msgRead, c) != nil {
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
			c.completeWith(Failed, cmp.Or(m.Err, wire.ErrMalformed))
			if !yield(i) {
				return
			}
		}
	}
}

// DecodeRead decodes the next read of a request into c, and reports whether there is a valid one.
func DecodeRead(r *wire.Reader, c *Call) bool {
	msg, err := readRequest(r.Next(int(r.U16())), c)
	return err == nil && msg == msgRead
}

// AppendReadResponse adds the response to read i to that of its message.
func AppendReadResponse(dst []byte, i int, c *Call) []byte {
	dst = wire.AppendU16(dst, uint16(i))
	start := len(dst)
	dst = appendResponse(wire.AppendU32(dst, 0), msgRead, c)
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}
