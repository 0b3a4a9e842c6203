package router

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// Server runs operations that other routers forward to this node. It implements peer.Handler.
// Create one with NewServer.
type Server struct {
	gate    *admission.Gate
	local   Coordinator
	clock   localClock
	queue   chan *peer.Request
	workers atomic.Int64
	stop    chan struct{}
	running sync.WaitGroup

	mu       sync.Mutex // Guards the fields below, and running.Go
	draining bool       // No new worker starts
	closed   bool       // New requests are rejected
	held     []*peer.Request
}

const (
	// maxWorkers limits the forwarded batches that run concurrently.
	maxWorkers        = 4096
	workerIdleTimeout = 10 * time.Second
	// maxIdleBuffer limits the bytes that an idle worker retains.
	maxIdleBuffer = 32 << 10
	// maxWaitingValues limits the bytes that a batch retains between slices. A lower limit costs round trips.
	maxWaitingValues = 256 << 10
	// maxReply limits the bytes of values in one response. The last value may exceed it.
	maxReply = 1 << 20
	// congestionPollInterval is how often a worker checks whether its sender reads again. The transport
	// closes a connection that stays blocked.
	congestionPollInterval = 10 * time.Millisecond
)

// NewServer returns a Server that runs operations on local.
func NewServer(gate *admission.Gate, local Coordinator) *Server {
	return &Server{gate: gate, local: local, clock: newLocalClock(), queue: make(chan *peer.Request), stop: make(chan struct{})}
}

// Serve implements peer.Handler.
func (s *Server) Serve(req *peer.Request) {
	select {
	case s.queue <- req:
		return
	default:
	}
	if s.workers.Add(1) > maxWorkers {
		s.workers.Add(-1)
		req.RejectError(admission.ErrOverloaded)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.draining {
		s.running.Go(func() { s.runWorker(req) })
		return
	}
	s.workers.Add(-1)
	if s.closed {
		req.RejectError(errStopped)
		return
	}
	s.held = append(s.held, req)
}

// Drain waits for running requests, or until ctx is done. Later requests are held until Close.
func (s *Server) Drain(ctx context.Context) {
	s.mu.Lock()
	if !s.draining {
		s.draining = true
		close(s.stop)
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// Close rejects held and future requests, and waits for running ones.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	held := s.held
	s.held = nil
	s.mu.Unlock()
	for _, req := range held {
		req.RejectError(errStopped)
	}
	s.Drain(context.Background())
}

func (s *Server) runWorker(req *peer.Request) {
	defer s.workers.Add(-1)
	var b unkai.Batch
	var reply []byte
	idle := time.NewTimer(workerIdleTimeout)
	defer idle.Stop()
	for {
		hasLargeValue := len(req.Body) > maxIdleBuffer // The operations refer to it
		reply = s.handleRequest(req, &b, reply[:0])
		if max(cap(reply), cap(b.Values)) > maxIdleBuffer || hasLargeValue { // A reply omits deferred values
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

func (s *Server) handleRequest(req *peer.Request, b *unkai.Batch, reply []byte) []byte {
	b.Reset()
	b.Room = maxReply
	if err := readOps(req.Body, b, s.clock); err != nil {
		req.RejectError(err)
		return reply
	}
	if hasExpiredOp(b) {
		b.Reject(coordinator.ErrRequestExpired)
	} else {
		s.runSlices(req, b)
	}
	if reply = s.appendResults(reply, b); len(reply) > peer.MaxBodyLen {
		shrinkResults(b)
		reply = s.appendResults(reply[:0], b)
	}
	req.Respond(reply)
	return reply
}

// runSlices runs b as the gate admits it. It stops after a slice with large values, because no budget
// covers them while b waits. The sender repeats the remaining operations.
func (s *Server) runSlices(req *peer.Request, b *unkai.Batch) {
	if isBackground(b) {
		doWithinQuotas(s.local, b)
		return
	}
	b.Sender = (*sender)(req)
	isComplete := true
	run := func(b *unkai.Batch) {
		if !req.IsCongested() { // Otherwise responses would pile up for a sender that reads them slowly
			doWithinQuotas(s.local, b)
			isComplete = len(b.Results) == len(b.Ops)
		}
	}
	start := coordinator.Uptime()
	for age := time.Duration(0); ; age = coordinator.Uptime() - start {
		if s.gate.Forwarded.Run(b, age, run); !isComplete || len(b.Results) == len(b.Ops) || len(b.Values) > maxWaitingValues {
			return
		}
		for req.IsCongested() {
			if coordinator.Uptime()-start > s.gate.Timeout() {
				b.Reject(admission.ErrOverloaded)
				return
			}
			time.Sleep(congestionPollInterval)
		}
	}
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
