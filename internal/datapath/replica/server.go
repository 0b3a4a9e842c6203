package replica

import (
	"errors"
	"math"
	"sync"
	"unsafe"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/hold"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/telemetry/latency"
)

// A request has one call, or many (many.go). The server runs them in order on the goroutine that has received the
// request, and responds when all have completed. A slow request gets its own goroutine (long_reads.go).

// Server serves replica RPCs from other nodes. It implements peer.Handler.
type Server struct {
	Replica *Local
	// Hints returns the node's hint store, or nil if it has none yet.
	Hints func() *Hints
	// Holds tags the responses. It may be nil.
	Holds *hold.Table
	// Memory is charged with the values that wait for an fsync. It may be nil.
	Memory *account.Consumer
	// OnNewerTopology is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(kv.NodeID)
	// OnRead, if set, is called for each message with reads.
	OnRead func()
	// OnGatewayRead, if set, restricts the server to the reads that gateways may send, and is
	// called for each.
	OnGatewayRead func(*Call)
	// Latencies, if set, records how long each valid request runs, also after Serve has returned. It
	// omits the wait for an fsync.
	Latencies *latency.Recorder
}

var errReadOnly = errors.New("a gateway may only read from a replica")

// ReplicaOrHints returns the store for a bucket's always-writable keys: the replica if this node is
// one, or else the hint store.
func (s *Server) ReplicaOrHints(b kv.Bucket) *Local {
	if s.Hints == nil || s.Replica.isMember(s.Replica.topology().Route(b)) {
		return s.Replica
	}
	if hints := s.Hints(); hints != nil {
		return hints.Local
	}
	return s.Replica // It responds with Fenced
}

// inbound is a request that is being served. Such requests are pooled.
type inbound struct {
	server  *Server
	request *peer.Request
	hasMany bool
	timer   latency.BatchTimer // Only with Server.Latencies
	call    *inboundCall       // Reused until a call completes asynchronously
	next    [store.PrefetchSize]store.Location

	mu       sync.Mutex // Guards the fields below
	answered int
	started  int // -1 until all calls have started
	response []byte
	charged  int // For the memory that waits for an fsync
}

// inboundCall is one call of an inbound request.
type inboundCall struct {
	Call
	msg    msgType
	parent *inbound
}

var (
	inboundPool     = sync.Pool{New: func() any { return &inbound{call: new(inboundCall)} }}
	inboundCallPool = sync.Pool{New: func() any { return new(inboundCall) }}
)

// Serve implements peer.Handler.
func (s *Server) Serve(req *peer.Request) {
	in := inboundPool.Get().(*inbound)
	in.server = s
	in.request = req
	in.answered, in.started = 0, -1
	_, _, count := in.splitRequest()
	if s.Latencies != nil {
		in.timer = s.Latencies.Start(false /* mayWrite */)
	}
	isQuick := count <= ShortBatchOps && !s.Replica.engine.IsDeviceBound()
	if isQuick || !s.Replica.backgroundReads.TryAcquire(1) {
		in.runCalls()
		return
	}
	go func() {
		defer s.Replica.backgroundReads.Release(1)
		in.runCalls()
	}()
}

// splitRequest returns the encoded calls, the budget for their values, and their number.
func (in *inbound) splitRequest() (calls wire.Reader, budget, count int) {
	r := wire.NewReader(in.request.Body)
	in.hasMany = msgType(r.U8()) == msgMany
	if !in.hasMany {
		return *wire.NewReader(in.request.Body), math.MaxInt, 1
	}
	budget = int(min(r.U32(), kv.MaxValueLen))
	calls = *r
	for ; r.Len() > 0 && count < MaxCallsPerMessage; count++ {
		r.Next(int(r.U16()))
	}
	return calls, budget, max(count, 1)
}

// runCalls starts the calls up to the first invalid one. The sender fails those that the response lacks.
func (in *inbound) runCalls() {
	s := in.server
	if s.Latencies != nil {
		defer s.Latencies.End(in.timer)
	}
	r, budget, count := in.splitRequest()
	started := 0
	for ; started < count; started++ {
		if started%store.PrefetchSize == 0 && count > 1 {
			in.prefetchRecords(r, budget)
		}
		err := in.decodeNext(&r)
		if err != nil && started == 0 {
			in.request.RejectError(err)
			in.returnToPool()
			return
		} else if err != nil {
			break
		}
		budget -= in.runCall(started, budget)
	}
	in.mu.Lock()
	in.started = started
	if pending := started - in.answered; pending > 0 && s.Memory != nil {
		// The transport limits the number of requests, but not what each of them keeps.
		waiting := pending*int(unsafe.Sizeof(inboundCall{})) + len(in.response) - in.charged
		if waiting > freeWaitingBytes {
			s.Memory.Add(waiting)
			in.charged += waiting
		}
	}
	in.unlockAndRespond()
}

// decodeNext decodes the next call of r into in.call.
func (in *inbound) decodeNext(r *wire.Reader) (err error) {
	c := in.call
	if in.hasMany {
		c.msg, err = ReadEntry(r, &c.Call)
	} else {
		c.msg, err = readRequest(r.Rest(), &c.Call)
	}
	switch {
	case err != nil:
		return err
	case int(c.Bucket) >= in.server.Replica.topology().Buckets:
		return wire.ErrMalformed
	case in.server.OnGatewayRead != nil && c.msg != msgRead:
		return errReadOnly
	}
	return nil
}

// prefetchRecords loads the records of the next calls in r together.
func (in *inbound) prefetchRecords(r wire.Reader, budget int) {
	c, next := in.call, in.next[:0]
	for len(next) < cap(next) && r.Len() > 0 && in.decodeNext(&r) == nil {
		// With a budget below tightLimit, a read looks up the size first, because its value may not fit.
		isHeadEnough := c.NoValue || budget < tightLimit
		next = append(next, store.Location{Bucket: c.Bucket, Hash: c.Hash, Key: c.Key, HeadOnly: isHeadEnough})
	}
	in.server.Replica.engine.Prefetch(next)
	clear(next)
}

// runCall starts in.call, which has the given index in its request. It returns what the call takes from the budget.
func (in *inbound) runCall(index, budget int) (cost int) {
	s, c := in.server, in.call
	c.parent = in
	c.Done = c
	c.Tag = index
	c.Buf = c.Buf[:0]
	c.memory = s.Memory
	epoch := c.Epoch
	var isDone bool
	switch c.msg {
	case msgRead:
		s.reportRead(c)
		c.LimitValue(budget)
		isDone = s.Replica.Read(&c.Call)
		cost = c.ValueCost(isDone)
	case msgPrepare:
		isDone = s.Replica.Prepare(&c.Call)
	case msgMerge:
		isDone = s.ReplicaOrHints(c.Bucket).Merge(&c.Call)
	case msgFetch:
		isDone = s.ReplicaOrHints(c.Bucket).Fetch(&c.Call)
	default:
		isDone = s.Replica.Accept(&c.Call)
	}
	if !isDone {
		in.call = inboundCallPool.Get().(*inboundCall)
		return cost
	}
	// A replica that fences a call overwrites c.Epoch with its own epoch of the bucket.
	if c.Status == Fenced && epoch > c.Epoch && s.OnNewerTopology != nil {
		s.OnNewerTopology(in.request.From)
	}
	in.addResponse(c)
	return cost
}

func (s *Server) reportRead(c *inboundCall) {
	if s.OnRead != nil && c.Tag == 0 {
		s.OnRead()
	}
	if s.OnGatewayRead != nil {
		s.OnGatewayRead(&c.Call)
	}
}

// OnCallDone completes a call that has waited for an fsync.
func (c *inboundCall) OnCallDone(*Call) {
	c.parent.addResponse(c)
	if c.msg != msgRead { // runCall may still be looking at a read
		c.reset()
		inboundCallPool.Put(c)
	}
}

func (c *inboundCall) reset() {
	c.parent = nil
	c.Reset()
	if cap(c.Buf) > maxPooledBuffer {
		c.Buf = nil
	}
}

func (in *inbound) addResponse(c *inboundCall) {
	c.Hold = in.server.Holds.Lookup(c.Hash)
	in.mu.Lock()
	in.charged += c.charged // The request releases it with its response
	c.charged = 0
	if in.hasMany {
		in.response = AppendEntryResponse(in.response, c.Tag, c.msg, &c.Call)
	} else {
		in.response = appendResponse(in.response, c.msg, &c.Call)
	}
	in.answered++
	in.unlockAndRespond()
}

// unlockAndRespond sends the response if it is complete.
func (in *inbound) unlockAndRespond() {
	isComplete := in.answered == in.started
	in.mu.Unlock()
	if isComplete {
		in.request.Respond(in.response)
		in.server.Memory.Add(-in.charged)
		in.returnToPool()
	}
}

func (in *inbound) returnToPool() {
	in.server, in.request = nil, nil
	in.charged = 0
	in.response = in.response[:0]
	if cap(in.response) > maxPooledBuffer {
		in.response = nil
	}
	in.call.reset()
	inboundPool.Put(in)
}
