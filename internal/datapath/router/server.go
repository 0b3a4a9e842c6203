package router

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// Server has this node's coordinator do what the gateways of other nodes ask.
// It is a peer.Handler. Use NewServer.
type Server struct {
	local   Coordinator
	clock   clock
	queue   chan *peer.Request
	workers atomic.Int64
	stop    chan struct{}
	running sync.WaitGroup

	mu       sync.Mutex // of what follows, and of running while it is not finished
	finished bool       // nothing new begins
	closed   bool       // what comes is refused
	held     []*peer.Request
}

const (
	// maxWorkers bounds the batches of other nodes that run at once.
	maxWorkers = 4096
	// workerRest is how long a worker waits for work before it ends.
	workerRest = 10 * time.Second
	// maxReply is how many bytes of values one answer may hold, but for the
	// last of them.
	maxReply = 1 << 20
)

// NewServer is a server for a coordinator.
func NewServer(local Coordinator) *Server {
	return &Server{local: local, clock: newClock(), queue: make(chan *peer.Request), stop: make(chan struct{})}
}

// Serve implements peer.Handler.
func (s *Server) Serve(q *peer.Request) {
	select {
	case s.queue <- q:
		return
	default:
	}
	if s.workers.Add(1) > maxWorkers {
		s.workers.Add(-1)
		q.Reject(errOverload.Error())
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.finished {
		s.running.Go(func() { s.work(q) })
		return
	}
	s.workers.Add(-1)
	if s.closed {
		q.Reject(errStopped.Error())
		return
	}
	s.held = append(s.held, q)
}

// Drain waits for what runs, until ctx ends. What comes later is held back until Close.
func (s *Server) Drain(ctx context.Context) {
	s.mu.Lock()
	if !s.finished {
		s.finished = true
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

// Close refuses what was held back and what comes later, and waits for what runs.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	held := s.held
	s.held = nil
	s.mu.Unlock()
	for _, q := range held {
		q.Reject(errStopped.Error())
	}
	s.Drain(context.Background())
}

func (s *Server) work(q *peer.Request) {
	defer s.workers.Add(-1)
	var b unkai.Batch
	var reply []byte
	rest := time.NewTimer(workerRest)
	defer rest.Stop()
	for {
		reply = s.answer(q, &b, reply[:0])
		if cap(reply) > 2*maxReply {
			reply, b = nil, unkai.Batch{}
		}
		rest.Reset(workerRest)
		select {
		case q = <-s.queue:
		case <-rest.C:
			return
		case <-s.stop:
			return
		}
	}
}

func (s *Server) answer(q *peer.Request, b *unkai.Batch, reply []byte) []byte {
	b.Reset()
	b.Room = maxReply
	if err := readOps(q.Body, b, s.clock); err != nil {
		q.Reject(err.Error())
		return reply
	}
	if late(b) {
		refuse(b, coordinator.ErrRequestExpired)
	} else {
		s.local.Do(b)
	}
	reply = append(reply, wireVersion)
	for i := range b.Results {
		m := moment(0)
		if b.Ops[i].Until != 0 {
			m = s.clock.now()
		}
		reply = appendResult(reply, &b.Results[i], m)
	}
	q.Respond(reply)
	return reply
}
