package replica

import (
	"sync"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
	"unkai/internal/store"
)

// inboundReads is a msgReadMany that is being served.
type inboundReads struct {
	server  *Server
	request *peer.Request
	call    *Call // Reused until a read completes asynchronously
	next    [store.PrefetchSize]store.Location

	mu       sync.Mutex // Guards the fields below
	answered int
	started  int // -1 until all reads have started
	response []byte
	charged  int // For the values of the response, if it waits
}

var inboundReadsPool = sync.Pool{New: func() any { return &inboundReads{call: new(Call)} }}

// serveReads serves a msgReadMany. It responds once every record that it has read is durable.
func (s *Server) serveReads(req *peer.Request) {
	in := inboundReadsPool.Get().(*inboundReads)
	in.server = s
	in.request = req
	in.answered, in.started = 0, -1
	r := wire.NewReader(req.Body[1:])
	budget := int(min(r.U32(), unkai.MaxValueLen))
	count := 0
	for reads := *r; reads.Len() > 0; count++ {
		reads.Next(int(reads.U16()))
	}
	timer := s.startTimer()
	// Slow reads get their own goroutine, so that they do not delay the other requests of the connection.
	isQuick := count <= ShortBatchOps && !s.Replica.engine.IsDeviceBound() // See long_reads.go
	if isQuick || !s.Replica.backgroundReads.tryStart() {
		in.runReads(*r, budget)
		s.endTimer(timer)
		return
	}
	go func(reads wire.Reader, budget int) {
		defer s.Replica.backgroundReads.finish()
		in.runReads(reads, budget)
		s.endTimer(timer)
	}(*r, budget)
}

// runReads starts the reads in r, up to the first invalid one. The sender fails those that the response lacks.
func (in *inboundReads) runReads(r wire.Reader, budget int) {
	s := in.server
	sawNewerEpoch := false
	i := 0
	for ; i < MaxReadsPerMessage; i++ {
		c := in.call
		if i%store.PrefetchSize == 0 {
			in.prefetchReads(r, budget)
		}
		if !in.decodeNext(&r) {
			break
		}
		c.Buf = c.Buf[:0]
		c.Done = in
		c.memory = s.Memory
		c.Tag = i
		if s.OnGatewayRead != nil {
			s.OnGatewayRead(c)
		}
		epoch := c.Epoch
		c.LimitValue(budget)
		isDone := s.Replica.Read(c)
		budget -= c.ValueCost(isDone)
		if !isDone {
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
		s.OnNewerTopology(in.request.From)
	}
	in.mu.Lock()
	in.started = i
	if waiting := len(in.response) - in.charged; in.answered < i && s.Memory != nil && waiting > freeWaitingBytes {
		s.Memory.Add(waiting)
		in.charged += waiting
	}
	in.unlockAndRespond()
}

// decodeNext decodes the next read of r into in.call, and reports whether there is a valid one.
func (in *inboundReads) decodeNext(r *wire.Reader) bool {
	return DecodeRead(r, in.call) && int(in.call.Bucket) < in.server.Replica.topology().Buckets
}

// prefetchReads loads the records of the next reads in r together, unless there is only one.
func (in *inboundReads) prefetchReads(r wire.Reader, budget int) {
	c, next := in.call, in.next[:0]
	for len(next) < cap(next) && in.decodeNext(&r) {
		isHeadEnough := c.NoValue || budget < tightLimit
		next = append(next, store.Location{Bucket: c.Bucket, Hash: c.Hash, Key: c.Key, HeadOnly: isHeadEnough})
	}
	if len(next) > 1 {
		in.server.Replica.engine.Prefetch(next)
	}
	clear(next)
}

// OnCallDone appends one read's result to the response.
func (in *inboundReads) OnCallDone(c *Call) {
	c.Hold = in.server.Holds.Lookup(c.Hash)
	in.mu.Lock()
	in.charged += c.takeCharge()
	in.response = AppendReadResponse(in.response, c.Tag, c)
	in.answered++
	in.unlockAndRespond()
}

// unlockAndRespond sends the response if it is complete.
func (in *inboundReads) unlockAndRespond() {
	isComplete := in.answered == in.started
	in.mu.Unlock()
	if !isComplete {
		return
	}
	in.request.Respond(in.response)
	in.server.Memory.Add(-in.charged)
	in.charged = 0
	in.server, in.request = nil, nil
	in.response = in.response[:0]
	in.call.Reset()
	if cap(in.response)+cap(in.call.Buf) > maxPooledBuffer {
		in.response, in.call.Buf = nil, nil
	}
	inboundReadsPool.Put(in)
}
