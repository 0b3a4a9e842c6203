package replica

import (
	"encoding/binary"
	"fmt"
	"sync"

	"unkai"
	"unkai/internal/base/account"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/hold"
	"unkai/internal/peer"
	"unkai/internal/store"
)

// A msgReadMany carries the reads of many keys.
//
//	Request:  1 type, 4 budget, and for each read: 2 length, a msgRead request
//	Response: for each read, in any order: 2 index, 4 length, a msgRead response
//
// The budget limits the total size of the values in the response. A response omits a value that does
// not fit, but still reports its size; see Call.IsValueOmitted.

// MaxReadsPerMessage limits the calls of one ReadMany. A replica rejects a longer message, so the limit is
// part of the wire format.
const MaxReadsPerMessage = 1024

// IsValueOmitted reports whether a successful read returned the size of a value without the value.
func (c *Call) IsValueOmitted() bool { return len(c.Found.Record.Item.Value) < c.Found.ValueLen }

// outboundReads is a msgReadMany in flight.
type outboundReads struct {
	peer.Call
	to    unkai.NodeID
	calls []*Call // An entry is nil once its call has completed
}

var outboundReadsPool = sync.Pool{New: func() any { return new(outboundReads) }}

// ReadMany calls Local.Read on the remote node for each call, in one message. The response holds at
// most budget bytes of values. Every call completes through its Done handler, possibly before
// ReadMany returns.
func (r *Remote) ReadMany(calls []*Call, budget int) {
	out := outboundReadsPool.Get().(*outboundReads)
	out.to = r.to
	out.calls = append(out.calls[:0], calls...)
	body := out.Body[:0]
	body = append(body, byte(msgReadMany))
	body = wire.AppendU32(body, uint32(min(budget, unkai.MaxValueLen)))
	for _, c := range calls {
		c.Status, c.Err = Pending, nil
		body = wire.AppendU16(body, 0) // The length, which is set below
		start := len(body)
		body = appendRequest(body, msgRead, c)
		binary.LittleEndian.PutUint16(body[start-2:], uint16(len(body)-start))
	}
	out.Body = body
	out.Kind = r.kind
	out.Timeout = r.callTimeout(len(body)) + LongReadTimeout(len(calls))
	out.Done = out
	r.network.Call(r.to, &out.Call)
}

// CallDone completes all calls of the message.
func (out *outboundReads) CallDone(*peer.Call) {
	err := out.Err
	if err == nil {
		out.completeCalls()
		err = wire.ErrMalformed // For the calls that the response lacks
	}
	var failure error
	for _, c := range out.calls {
		if c == nil {
			continue
		}
		if failure == nil {
			failure = fmt.Errorf("node %v: %w", out.to, err)
		}
		c.Status, c.Err = Failed, failure
		c.Done.OnCallDone(c)
	}
	clear(out.calls)
	out.Err = nil
	if cap(out.Body)+cap(out.Reply) > maxPooledBuffer/8 { // Each multi-get in flight adds to the pool
		out.Call = peer.Call{}
	}
	outboundReadsPool.Put(out)
}

// completeCalls completes the calls in the response, up to the first invalid entry.
func (out *outboundReads) completeCalls() {
	for r := wire.NewReader(out.Reply); r.Len() > 0; {
		i := int(r.U16())
		response := r.Next(int(r.U32()))
		if r.Failed() || i >= len(out.calls) || out.calls[i] == nil {
			return
		}
		c := out.calls[i]
		if readResponse(response, msgRead, c) != nil {
			return
		}
		out.calls[i] = nil
		c.Done.OnCallDone(c)
	}
}

// inboundReads is a msgReadMany that is being served.
type inboundReads struct {
	request *peer.Request
	holds   *hold.Table
	memory  *account.Holder
	call    *Call // Reused until a read completes asynchronously

	mu       sync.Mutex // Guards the fields below
	pending  int        // Reads without a response, plus one until all have started
	budget   int        // Bytes left for values in the response
	response []byte
	charged  int // For the values of the response, if it waits
}

var inboundReadsPool = sync.Pool{New: func() any { return &inboundReads{call: new(Call)} }}

// serveReads serves a msgReadMany. It responds once every record that it read is durable.
func (s *Server) serveReads(req *peer.Request) {
	in := inboundReadsPool.Get().(*inboundReads)
	r := wire.NewReader(req.Body[1:])
	budget := int(min(r.U32(), unkai.MaxValueLen))
	count := s.countValidReads(*r, in.call)
	if count == 0 {
		in.call.Reset()
		inboundReadsPool.Put(in)
		req.RejectError(wire.ErrMalformed)
		return
	}
	in.request = req
	in.holds = s.Holds
	in.memory = s.Memory
	in.pending = count + 1
	in.budget = budget
	timer := s.startTimer()
	// Slow reads get their own goroutine, so that they do not delay the other requests of the connection.
	isQuick := count <= ShortBatchOps && !s.Replica.engine.IsDeviceBound() // See long_reads.go
	if isQuick || !s.Replica.backgroundReads.tryStart() {
		s.runReads(in, count)
		s.endTimer(timer)
		return
	}
	go func() {
		defer s.Replica.backgroundReads.finish()
		s.runReads(in, count)
		s.endTimer(timer)
	}()
}

// runReads starts the reads of a valid msgReadMany, one at a time.
// Its copy of the budget limits the values that it loads. OnCallDone charges in.budget, which limits the response,
// but may do so only after an fsync.
func (s *Server) runReads(in *inboundReads, count int) {
	req, budget := in.request, in.budget
	r := wire.NewReader(req.Body[1+4:]) // After the type and the budget
	sawNewerEpoch := false
	for i := range count {
		c := in.call
		if i%store.PrefetchSize == 0 && s.Replica.engine.IsDeviceBound() {
			s.prefetchReads(*r, c, budget)
		}
		_, _ = readRequest(r.Next(int(r.U16())), c) // countValidReads has checked it
		c.Buf = c.Buf[:0]
		c.Done = in
		c.memory = s.Memory
		c.Tag = i
		// Neither load nor hold values that the response would omit.
		c.NoValue = c.NoValue || budget < 0
		c.MaxValueLen = max(budget, 1) // 0 would mean no limit
		if s.OnGatewayRead != nil {
			s.OnGatewayRead(c)
		}
		epoch := c.Epoch
		done := s.Replica.Read(c)
		if !c.NoValue && (!done || c.Status == OK) && !c.HasKnownValue() {
			budget -= c.Found.ValueLen // A pending read has already set it, and only waits for the fsync
		}
		if !done {
			in.call = new(Call)
			continue
		}
		// A fenced read has set c.Epoch to this replica's epoch of the bucket.
		if c.Status == Fenced && epoch > c.Epoch {
			sawNewerEpoch = true
		}
		in.OnCallDone(c)
	}
	if sawNewerEpoch && s.OnNewerTopology != nil {
		s.OnNewerTopology(req.From)
	}
	in.mu.Lock()
	if waiting := len(in.response) - in.charged; in.pending > 1 && in.memory != nil && waiting > freeWaitingBytes {
		in.memory.Add(waiting)
		in.charged += waiting
	}
	in.finishOneAndUnlock()
}

// prefetchReads loads the records of the next valid reads in r. It overwrites scratch.
func (s *Server) prefetchReads(r wire.Reader, scratch *Call, budget int) {
	next := make([]store.Location, 0, store.PrefetchSize)
	for r.Len() > 0 && len(next) < cap(next) {
		_, _ = readRequest(r.Next(int(r.U16())), scratch) // countValidReads has checked it
		next = append(next, store.Location{
			Bucket:   scratch.Bucket,
			Hash:     scratch.Hash,
			Key:      scratch.Key,
			HeadOnly: scratch.NoValue || budget < tightLimit,
		})
	}
	s.Replica.engine.Prefetch(next)
}

// countValidReads returns the number of reads in r, or 0 if any is invalid. It overwrites scratch.
func (s *Server) countValidReads(r wire.Reader, scratch *Call) (count int) {
	buckets := s.Replica.topology().Buckets
	for ; r.Len() > 0; count++ {
		msg, err := readRequest(r.Next(int(r.U16())), scratch)
		isPlainRead := err == nil && msg == msgRead
		if !isPlainRead || int(scratch.Bucket) >= buckets || count == MaxReadsPerMessage {
			return 0
		}
	}
	return count
}

// OnCallDone appends one read's result to the response.
func (in *inboundReads) OnCallDone(c *Call) {
	c.Hold = in.holds.Lookup(c.Hash)
	in.mu.Lock()
	if item := &c.Found.Record.Item; c.Status == OK && len(item.Value) <= in.budget {
		in.budget -= len(item.Value)
	} else {
		item.Value = nil
	}
	in.charged += c.takeCharge()
	b := wire.AppendU16(in.response, uint16(c.Tag))
	b = wire.AppendU32(b, 0) // The length, which is set below
	start := len(b)
	in.response = appendResponse(b, msgRead, c)
	binary.LittleEndian.PutUint32(in.response[start-4:], uint32(len(in.response)-start))
	in.finishOneAndUnlock()
}

// finishOneAndUnlock decrements in.pending, and sends the response when it reaches 0.
func (in *inboundReads) finishOneAndUnlock() {
	in.pending--
	last := in.pending == 0
	in.mu.Unlock()
	if !last {
		return
	}
	in.request.Respond(in.response)
	in.memory.Add(-in.charged)
	in.charged = 0
	in.request, in.holds = nil, nil
	in.response = in.response[:0]
	in.call.Reset()
	if cap(in.response)+cap(in.call.Buf) > maxPooledBuffer {
		in.response, in.call.Buf = nil, nil
	}
	inboundReadsPool.Put(in)
}
