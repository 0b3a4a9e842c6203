package router

import (
	"errors"
	"sync"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// Server runs operations that other routers forward to this node. It implements peer.Handler.
// Create one with NewServer.
//
// Serve must not block its connection, so it passes each request to a worker goroutine. The worker reserves
// memory for the values, waits for admission, and runs the batch on the local coordinator. A response
// covers all operations.
type Server struct {
	gate       *admission.Gate
	local      Coordinator
	storedSize coordinator.SizeFunc
	clock      localClock
	workers    *wait.Workers[*peer.Request]

	mu           sync.Mutex // Guards the fields below and workers.Start
	closed       bool       // New requests are rejected
	busy         int        // Requests that have a worker
	busyBySender map[kv.NodeID]int
}

const (
	// maxWorkers limits the forwarded batches that run concurrently. Each has a goroutine, so further batches
	// are rejected as overload. A sender must leave as many workers free as it has, so one sender gets at most half.
	maxWorkers = 8192
	// maxIdleBuffer limits the bytes that an idle worker retains.
	// Each worker would otherwise keep the buffers of its largest request.
	maxIdleBuffer = 32 << 10
	// congestionPollInterval is how often a worker checks whether its sender reads again. The transport
	// closes a connection that stays blocked.
	congestionPollInterval = 10 * time.Millisecond
)

// ErrStopped rejects an operation that arrives while its node stops. The operation was not applied.
var ErrStopped = errors.New("this node is stopping; use another")

// NewServer returns a Server that runs operations on local.
func NewServer(gate *admission.Gate, local Coordinator, storedSize coordinator.SizeFunc) *Server {
	s := &Server{
		gate:         gate,
		local:        local,
		storedSize:   storedSize,
		clock:        newLocalClock(),
		busyBySender: map[kv.NodeID]int{},
	}
	s.workers = wait.NewWorkers(s.newWorker)
	return s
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
		return ErrStopped
	}
	if s.busyBySender[req.From] >= maxWorkers-s.busy {
		return admission.ErrOverloaded
	}
	s.busy++
	s.busyBySender[req.From]++
	s.workers.Start(req)
	return nil
}

func (s *Server) releaseWorker(from kv.NodeID) {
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
	s.closed = true
	s.mu.Unlock()
	s.workers.Close()
}

// newWorker returns a function that handles one request at a time, and reuses its buffers.
func (s *Server) newWorker() func(*peer.Request) {
	var b kv.Batch
	var reply []byte
	c := &admission.Client{Memory: s.gate.Memory.NewConsumer(account.Forwarded, nil)}
	return func(req *peer.Request) {
		hasLargeValue := len(req.Body) > maxIdleBuffer // The operations refer to it
		from := req.From
		reply = s.handleRequest(c, req, &b, reply[:0])
		s.releaseWorker(from)
		c.Reset() // The peer's queue now counts the reply
		// A reply omits deferred values, so b.Values can be larger.
		if max(cap(reply), cap(b.Values)) > maxIdleBuffer || hasLargeValue {
			reply, b = nil, kv.Batch{}
		}
	}
}

func (s *Server) handleRequest(c *admission.Client, req *peer.Request, b *kv.Batch, reply []byte) []byte {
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

// runSlices runs b as the gate admits it.
func (s *Server) runSlices(c *admission.Client, req *peer.Request, b *kv.Batch) {
	if isBackground(b) { // A node started the batch itself, for example to evict keys
		s.local.Do(b)
		return
	}
	b.Sender = (*sender)(req)
	start := coordinator.Uptime()
	if !s.awaitMemory(c, req, b.Ops, start+s.gate.MaxForwardedWait()) {
		s.gate.Forwarded.Reject(b, admission.ErrOverloaded)
		return
	}
	b.Run(func(b *kv.Batch) { s.gate.Forwarded.Run(c, b, coordinator.Uptime()-start, s.local.Do) })
}

// awaitMemory reserves the quotas of ops in this process too, once their sender reads its responses. These
// would otherwise pile up in its queue.
func (s *Server) awaitMemory(c *admission.Client, req *peer.Request, ops []kv.Op, deadline time.Duration) bool {
	for {
		// Most quotas far exceed their values, so only the stored sizes are worth a wait.
		ok := c.TryReserve(sumValues(ops, func(*kv.Op) int { return s.gate.MaxValue() }))
		ok = ok || s.gate.Reserve(c, sumValues(ops, s.storedSize), deadline-coordinator.Uptime())
		if !ok {
			return false
		}
		if !req.IsCongested() {
			return true
		}
		c.ChargeValues(0) // Release the reservation during the wait
		for req.IsCongested() {
			if coordinator.Uptime() > deadline {
				return false
			}
			time.Sleep(congestionPollInterval)
		}
	}
}

// sumValues returns the size of the values that ops can load within their quotas.
func sumValues(ops []kv.Op, sizeOf coordinator.SizeFunc) int {
	limited, unlimited := 0, 0
	for i := range ops {
		switch op := &ops[i]; {
		case op.Quota > 0:
			limited += sizeOf(op)
		case loadsValue(op):
			unlimited += sizeOf(op)
		}
	}
	return unlimited + min(limited, int(coordinator.SumQuotas(ops)))
}

// sender is the kv.BatchSender of a forwarded batch.
type sender peer.Request

func (s *sender) Host() string {
	if s.FromGateway {
		return "gateway " + s.From.String()
	}
	return "node " + s.From.String()
}

// ForwardedBy returns the node or gateway that has received the batch from its client.
func (s *sender) ForwardedBy() (id kv.NodeID, isGateway bool) { return s.From, s.FromGateway }

func (*sender) ExpectsReplies() bool { return true }
func (*sender) HasClosed() bool      { return false }

// appendResults appends the response to b. The result of an operation with a deadline has a timestamp.
// The sender uses it to express later deadlines on this node's clock (deadline.go).
func (s *Server) appendResults(reply []byte, b *kv.Batch) []byte {
	reply = append(reply, wireVersion)
	for i := range b.Results {
		ts := timestamp(0)
		if b.Ops[i].Until != 0 {
			ts = s.clock.now()
		}
		res := &b.Results[i]
		if b.Ops[i].Kind == kv.Program && coordinator.IsDeferred(res) {
			res = encodeDeferredProgram(res)
		}
		reply = appendResult(reply, res, ts)
	}
	return reply
}
