package router

import (
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/account"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// Server runs operations that other routers forward to this node. It implements peer.Handler.
// Create one with NewServer.
//
// Serve must not block its connection, so it passes each request to a worker goroutine. The worker reserves
// memory for the values, waits for admission, and runs the batch on the local coordinator. A response may
// cover only the first operations, and the sender then repeats the rest.
type Server struct {
	gate       *admission.Gate
	local      Coordinator
	storedSize func(key []byte) int
	clock      localClock
	queue      chan *peer.Request // Unbuffered, so only an idle worker takes a request
	stop       chan struct{}      // Closed by Close
	running    sync.WaitGroup

	mu           sync.Mutex // Guards the fields below and running.Go
	closed       bool       // New requests are rejected
	busy         int        // Requests that have a worker
	busyBySender map[unkai.NodeID]int
}

const (
	// maxWorkers limits the forwarded batches that run concurrently. Each has a goroutine, so further batches
	// are rejected as overload. A sender must leave as many workers free as it has, so one sender gets at most half.
	maxWorkers = 8192
	// workerIdleTimeout is how long a worker waits for another request before it exits.
	// Steady traffic then reuses the workers, and a burst does not leave them running.
	workerIdleTimeout = 10 * time.Second
	// maxIdleBuffer limits the bytes that an idle worker retains.
	// Each worker would otherwise keep the buffers of its largest request.
	maxIdleBuffer = 32 << 10
	// congestionPollInterval is how often a worker checks whether its sender reads again. The transport
	// closes a connection that stays blocked.
	congestionPollInterval = 10 * time.Millisecond
)

// NewServer returns a Server that runs operations on local. See Dispatcher.StoredSize.
func NewServer(gate *admission.Gate, local Coordinator, storedSize func(key []byte) int) *Server {
	return &Server{
		gate:         gate,
		local:        local,
		storedSize:   storedSize,
		clock:        newLocalClock(),
		queue:        make(chan *peer.Request),
		stop:         make(chan struct{}),
		busyBySender: map[unkai.NodeID]int{},
	}
}

// Serve implements peer.Handler.
func (s *Server) Serve(req *peer.Request) {
	if err := s.assignWorker(req); err != nil {
		req.RejectError(err)
	}
}

// assignWorker passes req to an idle worker or a new one.
func (s *Server) assignWorker(req *peer.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return errStopped
	}
	if s.busyBySender[req.From] >= maxWorkers-s.busy {
		return admission.ErrOverloaded
	}
	s.busy++
	s.busyBySender[req.From]++
	select {
	case s.queue <- req:
	default:
		s.running.Go(func() { s.runWorker(req) })
	}
	return nil
}

func (s *Server) releaseWorker(from unkai.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy--
	s.busyBySender[from]--
	if s.busyBySender[from] == 0 {
		delete(s.busyBySender, from)
	}
}

// Close rejects new requests, and waits for the running ones. The next coordinator of their keys needs this node's
// permit (package handover), so it cannot compete with them.
func (s *Server) Close() {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.stop)
	}
	s.mu.Unlock()
	s.running.Wait()
}

// runWorker handles req, and then requests from s.queue until it is idle or the server closes.
func (s *Server) runWorker(req *peer.Request) {
	var b unkai.Batch
	var reply []byte
	c := &admission.Client{Memory: s.gate.Memory.NewHolder(account.Forwarded, nil)}
	idle := time.NewTimer(workerIdleTimeout)
	defer idle.Stop()
	for {
		hasLargeValue := len(req.Body) > maxIdleBuffer // The operations refer to it
		from := req.From
		reply = s.handleRequest(c, req, &b, reply[:0])
		s.releaseWorker(from)
		c.Reset() // The peer's queue now counts the reply
		// A reply omits deferred values, so b.Values can be larger.
		if max(cap(reply), cap(b.Values)) > maxIdleBuffer || hasLargeValue {
			reply, b = nil, unkai.Batch{}
		}
		idle.Reset(workerIdleTimeout)
		select {
		case req = <-s.queue:
		case <-idle.C:
			return
		case <-s.stop:
			return
		}
	}
}

func (s *Server) handleRequest(c *admission.Client, req *peer.Request, b *unkai.Batch, reply []byte) []byte {
	b.Reset()
	if err := readOps(req.Body, b, s.clock); err != nil {
		req.RejectError(err)
		return reply
	}
	if hasExpiredOp(b) {
		b.Reject(coordinator.ErrRequestExpired)
	} else {
		s.runSlices(c, req, b)
	}
	reply = s.appendResults(reply, b)
	req.Respond(reply)
	return reply
}

// runSlices runs b as the gate admits it, up to the first slice with a deferred operation. The sender
// repeats the remaining operations.
func (s *Server) runSlices(c *admission.Client, req *peer.Request, b *unkai.Batch) {
	if isBackground(b) { // A node started the batch itself, for example to evict keys
		s.local.Do(b)
		return
	}
	b.Sender = (*sender)(req)
	start := coordinator.Uptime()
	n, ok := s.awaitMemory(c, req, b.Ops, start+s.gate.MaxForwardedWait())
	if !ok {
		s.gate.Forwarded.Reject(b, admission.ErrOverloaded)
		return
	}
	all := b.Ops
	b.Ops = all[:n]
	for len(b.Results) < n && !slices.ContainsFunc(b.Results, isDeferred) {
		s.gate.Forwarded.Run(c, b, coordinator.Uptime()-start, s.local.Do)
	}
	b.Ops = all
}

// awaitMemory reserves memory for the first n operations, once their sender reads its responses. These
// would otherwise pile up in its queue.
func (s *Server) awaitMemory(
	c *admission.Client, req *peer.Request, ops []unkai.Op, deadline time.Duration,
) (n int, ok bool) {
	for {
		// Look up the real sizes only if the account cannot spare the largest possible ones.
		n, bytes := measureValues(ops, func([]byte) int { return s.gate.MaxValue() })
		if n < len(ops) || !c.TryReserve(bytes) {
			n, bytes = measureValues(ops, s.storedSize)
			if !s.gate.Reserve(c, bytes, deadline-coordinator.Uptime()) {
				return 0, false
			}
		}
		if !req.IsCongested() {
			return n, true
		}
		c.HoldValues(0) // Release the reservation during the wait
		for req.IsCongested() {
			if coordinator.Uptime() > deadline {
				return 0, false
			}
			time.Sleep(congestionPollInterval)
		}
	}
}

// measureValues returns how many operations one response covers, and the size of the values that they load.
func measureValues(ops []unkai.Op, sizeOf func(key []byte) int) (n, bytes int) {
	budget := int(coordinator.SumQuotas(ops))
	for ; n < len(ops); n++ {
		op := &ops[n]
		if !loadsValue(op) {
			continue
		}
		size := sizeOf(op.Key)
		if op.Quota > 0 {
			size = min(size, budget)
			budget -= size
		}
		// The sender reserves one window for values of known size, and one for the others (read_quota.go).
		if bytes > 0 && size > 0 && bytes+size > 2*window {
			break
		}
		bytes += size
	}
	return n, bytes
}

// sender is the unkai.BatchSender of a forwarded batch.
type sender peer.Request

func (s *sender) Host() string {
	if s.FromGateway {
		return "gateway " + s.From.String()
	}
	return "node " + s.From.String()
}

func (*sender) ExpectsReplies() bool { return true }
func (*sender) HasClosed() bool      { return false }

// appendResults appends the response to b. The result of an operation with a deadline has a timestamp.
// The sender uses it to express later deadlines on this node's clock (deadline.go).
func (s *Server) appendResults(reply []byte, b *unkai.Batch) []byte {
	reply = append(reply, wireVersion)
	for i := range b.Results {
		ts := timestamp(0)
		if b.Ops[i].Until != 0 {
			ts = s.clock.now()
		}
		reply = appendResult(reply, &b.Results[i], ts)
	}
	return reply
}
