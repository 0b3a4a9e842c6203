package peer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"unkai"
)

// DefaultCallTimeout is how long Ask waits when its context sets no limit.
const DefaultCallTimeout = 5 * time.Second

// wait is a Done for who waits.
type wait chan struct{}

// CallDone implements Done.
func (w wait) CallDone(*Call) { close(w) }

// CallSync asks another node and waits for the answer.
func CallSync(ctx context.Context, n Network, to unkai.NodeID, kind Kind, body []byte) ([]byte, error) {
	return CallSyncWithTimeout(ctx, DefaultCallTimeout, n, to, kind, body)
}

// CallSyncWithTimeout is Ask with another limit.
func CallSyncWithTimeout(ctx context.Context, timeout time.Duration, n Network, to unkai.NodeID, kind Kind, body []byte) ([]byte, error) {
	if until, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(until))
	}
	if timeout <= 0 {
		return nil, context.DeadlineExceeded
	}
	done := make(wait)
	c := &Call{Kind: kind, Body: body, Timeout: timeout, Done: done}
	n.Call(to, c)
	select {
	case <-done:
		if c.Err != nil {
			return nil, fmt.Errorf("node %v: %w", to, c.Err)
		}
		return c.Reply, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("node %v: %w", to, ctx.Err())
	}
}

// waiting is a question that waits for its turn.
type waiting struct {
	*Request
	since time.Time
}

// LimitedHandler is a Handler whose answers may wait: each is made in a goroutine of its own, at
// most MaxConcurrent at a time. The others wait for their turn.
type LimitedHandler struct {
	answer func(from unkai.NodeID, question []byte) ([]byte, error)

	mu      sync.Mutex
	running int
	waiting []waiting
	bytes   int // of those
	closed  bool
	rests   sync.Cond // nothing runs
}

const (
	// MaxConcurrent is how many questions a Limited answers at once.
	MaxConcurrent = 64
	// maxWaiting is how many wait at most, and maxWaitingBytes how long they are: in a large cluster
	// all others may ask at the same moment.
	maxWaiting      = 1024
	maxWaitingBytes = 4 << 20
	// MaxQueueWait is how long: who has asked waits for no more than DefaultCallTimeout, and may then have gone on
	// otherwise.
	MaxQueueWait = time.Second
)

const tooMany = "too many concurrent requests; try again"

// NewLimitedHandler answers questions by a function.
func NewLimitedHandler(answer func(from unkai.NodeID, question []byte) ([]byte, error)) *LimitedHandler {
	l := &LimitedHandler{answer: answer}
	l.rests.L = &l.mu
	return l
}

// Close waits for the answers that are being made, and lets none begin.
func (l *LimitedHandler) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, q := range l.waiting {
		q.Reject(errStopped.Error())
	}
	l.waiting = nil
	for l.running > 0 {
		l.rests.Wait()
	}
}

// Serve implements Handler.
func (l *LimitedHandler) Serve(q *Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		q.Reject(errStopped.Error())
	case l.running < MaxConcurrent:
		l.running++
		go l.run(q)
	case len(l.waiting) < maxWaiting && l.bytes+len(q.Body) <= maxWaitingBytes:
		l.waiting, l.bytes = append(l.waiting, waiting{q, time.Now()}), l.bytes+len(q.Body)
	default:
		q.Reject(tooMany)
	}
}

// run answers a question, and then those that wait.
func (l *LimitedHandler) run(q *Request) {
	for q != nil {
		reply, err := l.answer(q.From, q.Body)
		if err != nil {
			q.Reject(refusalText(err))
		} else {
			q.Respond(reply)
		}
		q = l.next()
	}
}

// next is the question that has waited longest; nil: there is none, and one less runs.
func (l *LimitedHandler) next() *Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.waiting) > 0 {
		q := l.waiting[0]
		l.waiting[0] = waiting{}
		l.waiting, l.bytes = l.waiting[1:], l.bytes-len(q.Body)
		if time.Since(q.since) <= MaxQueueWait {
			return q.Request
		}
		q.Reject(tooMany)
	}
	if l.running--; l.running == 0 {
		l.rests.Broadcast()
	}
	return nil
}
