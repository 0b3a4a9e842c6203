package peer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// Network.Call and Handler.Serve must not block. This file has the adapters for code that does: CallSync
// for a caller, and LimitedHandler for a handler.

// DefaultCallTimeout is the timeout of CallSync, unless the context ends earlier.
// It must exceed MaxQueueWait, so that a queued request starts while its caller still waits.
const DefaultCallTimeout = 5 * time.Second

const _ = uint64(DefaultCallTimeout - MaxQueueWait - 1)

// doneChan is a Callback that closes the channel.
type doneChan chan struct{}

func (d doneChan) CallDone(*Call) { close(d) }

// CallError is the failure of a request to a node.
type CallError struct {
	Node kv.NodeID
	Err  error
}

func (e *CallError) Error() string { return fmt.Sprintf("node %v: %v", e.Node, e.Err) }
func (e *CallError) Unwrap() error { return e.Err }

// CallSync sends a request to another node and waits for the response.
func CallSync(ctx context.Context, n Network, to kv.NodeID, kind Kind, body []byte) ([]byte, error) {
	return CallSyncWithTimeout(ctx, DefaultCallTimeout, n, to, kind, body)
}

// CallSyncWithTimeout is like CallSync, with the given timeout.
func CallSyncWithTimeout(
	ctx context.Context, timeout time.Duration, n Network, to kv.NodeID, kind Kind, body []byte,
) ([]byte, error) {
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	if timeout <= 0 {
		return nil, context.DeadlineExceeded
	}
	done := make(doneChan)
	c := &Call{Kind: kind, Body: body, Timeout: timeout, Done: done}
	n.Call(to, c)
	select {
	case <-done:
		if c.Err != nil {
			return nil, &CallError{to, c.Err}
		}
		return c.Reply, nil
	case <-ctx.Done():
		return nil, &CallError{to, ctx.Err()}
	}
}

type queuedRequest struct {
	*Request
	queuedAt time.Time
}

// LimitedHandler is a Handler for requests that may block. It handles them in a limited number of
// goroutines and queues the rest.
// An error from handle reaches the caller as a rejection (RemoteError), even if handle has had an effect.
type LimitedHandler struct {
	handle                func(from kv.NodeID, body []byte) ([]byte, error)
	workers               *wait.Workers[*Request]
	maxRunning, maxQueued int

	mu          sync.Mutex      // Guards the fields below
	running     int             // Busy workers; at most maxRunning
	queue       []queuedRequest // Oldest first; empty unless all workers are running
	queuedBytes int             // In the bodies of queue
	closed      bool
}

const (
	// MaxConcurrent is the number of requests that a LimitedHandler handles concurrently. Further requests are
	// queued, or rejected if the queue is full.
	MaxConcurrent = 64
	// The queue is large because all nodes of a large cluster may send a request at the same time.
	maxQueuedRequests     = 1024
	maxQueuedRequestBytes = 4 << 20
	// MaxQueueWait is how long a request may be queued before it is rejected. The caller gives up
	// after DefaultCallTimeout, and the request must not run after that.
	MaxQueueWait = time.Second
)

const overloadedText = "too many concurrent requests; try again"

// NewLimitedHandler returns a LimitedHandler that calls handle for each request. Close ends its idle goroutines.
func NewLimitedHandler(handle func(from kv.NodeID, body []byte) ([]byte, error)) *LimitedHandler {
	l := NewUnqueuedHandler(MaxConcurrent, handle)
	l.maxQueued = maxQueuedRequests
	return l
}

// NewUnqueuedHandler is like NewLimitedHandler, but rejects a request at once while limit others are running. It suits
// requests that run for long, because a queued request is rejected only when a running one ends.
func NewUnqueuedHandler(limit int, handle func(from kv.NodeID, body []byte) ([]byte, error)) *LimitedHandler {
	l := &LimitedHandler{handle: handle, maxRunning: limit}
	l.workers = wait.NewWorkers(func() func(*Request) { return l.runWorker })
	return l
}

// Close rejects queued and future requests and waits for the running ones.
func (l *LimitedHandler) Close() {
	l.mu.Lock()
	l.closed = true
	for _, req := range l.queue {
		req.RejectError(errStopped)
	}
	l.queue = nil
	l.mu.Unlock()
	l.workers.Close()
}

// Serve implements Handler.
func (l *LimitedHandler) Serve(req *Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		req.RejectError(errStopped)
	case l.running < l.maxRunning:
		l.running++
		l.workers.Start(req)
	case len(l.queue) < l.maxQueued && l.queuedBytes+len(req.Body) <= maxQueuedRequestBytes:
		l.queue = append(l.queue, queuedRequest{req, time.Now()})
		l.queuedBytes += len(req.Body)
	default:
		req.Reject(overloadedText)
	}
}

// runWorker handles req and then queued requests until the queue is empty.
func (l *LimitedHandler) runWorker(req *Request) {
	for req != nil {
		reply, err := l.handle(req.From, req.Body)
		if err != nil {
			req.RejectError(err)
		} else {
			req.Respond(reply)
		}
		req = l.dequeueOrFinish()
	}
}

// dequeueOrFinish returns the oldest queued request, rejecting those that have waited too long. If
// none is left, it counts the calling worker as finished and returns nil.
func (l *LimitedHandler) dequeueOrFinish() *Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.queue) > 0 {
		req := l.queue[0]
		l.queue[0] = queuedRequest{}
		l.queue = l.queue[1:]
		l.queuedBytes -= len(req.Body)
		if time.Since(req.queuedAt) <= MaxQueueWait {
			return req.Request
		}
		req.Reject(overloadedText)
	}
	l.running--
	return nil
}
