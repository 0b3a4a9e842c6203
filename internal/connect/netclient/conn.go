package netclient

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

const (
	// maxRequests limits the requests that are queued or in flight on a connection.
	// Without it, the queue for a stalled server would grow with every call.
	// At the limit, enqueue waits for a free slot until the caller's context ends.
	maxRequests = 1024
	// maxWriteBytes is the size at which the writer stops adding requests to a write. Each connection retains a
	// buffer of this size.
	maxWriteBytes = 256 << 10
	// readBufferLen also limits one line of a reply. Values are not lines, and may be longer.
	readBufferLen = 16 << 10
)

// request is a sequence of operations, or one other command.
//
// The writer reads the caller's keys and values only while it holds conn.mu and the request is in
// conn.queued. The reader stores its output only in the request. A caller can therefore abandon a
// request at any time.
type request struct {
	ops     []kv.Op
	results []kv.Result // For a prefix of ops

	command     string // Set instead of ops, together with readReply
	isExtension bool   // Only a server with the extensions may receive command
	readReply   func(*replyReader) error

	conn *conn
	done chan struct{}
	err  error // Why the request has no complete reply; valid after done is closed
	// mayHaveRun is true if operations without a result may have run. It is guarded by conn.mu.
	mayHaveRun bool
}

// conn is a pipelined connection. It accepts requests while it is still connecting.
//
// Callers add requests with enqueue and wait in await. A writer goroutine sends the queued requests, and a
// reader goroutine matches the replies to them in order. After a failure, mayHaveRun tells the caller
// whether a write is in doubt or safe to retry. The monitor (monitor.go) watches for requests that stall.
type conn struct {
	node   *node
	slots  chan struct{}   // One element for each request in queued and sent
	wake   wait.Signal     // Wakes the writer
	ctx    context.Context // Ends when the connection fails; its cause is the failure
	cancel context.CancelCauseFunc

	startedAt time.Time
	readyAt   time.Time   // Valid once isReady is set
	isReady   atomic.Bool // The handshake has succeeded

	mu     sync.Mutex // Guards the fields below
	queued []*request // Not yet encoded, oldest first
	sent   []*request // Awaiting their replies, which arrive in this order
	// oldest is the request that was first in line at the monitor's last check. oldestSince is when the monitor
	// first saw it there.
	oldest      *request
	oldestSince time.Time
}

func startConn(n *node) *conn {
	c := &conn{node: n, slots: make(chan struct{}, maxRequests), wake: wait.NewSignal(), startedAt: time.Now()}
	c.ctx, c.cancel = context.WithCancelCause(n.ctx)
	if !n.client.startGoroutine(c.run) {
		c.cancel(errClosed)
	}
	return c
}

// enqueue queues a request for sending. The caller must then call req.await.
func (c *conn) enqueue(ctx context.Context, req *request) {
	req.conn, req.done = c, make(chan struct{})
	select {
	case c.slots <- struct{}{}:
	default:
		select {
		case c.slots <- struct{}{}:
		case <-ctx.Done():
			req.err = fmt.Errorf("%s: too many requests in flight: %w", c.node.addr, ctx.Err())
			close(req.done)
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		c.finishRequest(req, context.Cause(c.ctx))
		return
	}
	c.queued = append(c.queued, req)
	c.wake.Notify()
}

// finishRequest completes a request and frees its slot. c.mu must be held.
func (c *conn) finishRequest(req *request, err error) {
	if err != nil {
		if _, isReply := errors.AsType[*ServerError](err); !isReply {
			err = fmt.Errorf("%s: %w", c.node.addr, err)
		}
	}
	req.err = err
	<-c.slots
	close(req.done)
}

// await waits for the reply. If err is not nil, results covers only some of the operations, and
// mayHaveRun reports whether the others may have taken effect.
func (req *request) await(ctx context.Context) (results []kv.Result, mayHaveRun bool, err error) {
	select {
	case <-req.done:
		return req.results, req.mayHaveRun, req.err
	case <-ctx.Done():
	}
	c := req.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-req.done:
		return req.results, req.mayHaveRun, req.err
	default:
	}
	// A request that was already sent stays in c.sent and keeps its slot, because the reader must consume its reply.
	if i := slices.Index(c.queued, req); i >= 0 {
		c.queued = slices.Delete(c.queued, i, i+1)
		<-c.slots
	}
	return nil, req.mayHaveRun, fmt.Errorf("%s: %w", c.node.addr, ctx.Err())
}

// run connects, serves requests until the connection fails, and then fails the remaining requests.
func (c *conn) run() {
	c.cancel(c.connectAndServe())
	err := context.Cause(c.ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	hasFailedRequests := len(c.queued)+len(c.sent) > 0 && !errors.Is(err, errConnReplaced)
	if hasFailedRequests || errors.Is(err, errServerClosing) {
		c.node.isDown.Store(true)
	}
	// These errors come from the server: a CLOSING line at shutdown, or the rejection of an unauthenticated
	// connection. In both cases, the server has not run any request that has no reply.
	isRejected := errors.Is(err, errServerClosing) || errors.Is(err, ErrLoginRequired)
	for _, req := range slices.Concat(c.sent, c.queued) {
		req.mayHaveRun = req.mayHaveRun && !isRejected
		c.finishRequest(req, err)
	}
	c.sent, c.queued = nil, nil
}

// connectAndServe returns when the reader and the writer have stopped.
func (c *conn) connectAndServe() error {
	nc, err := c.node.connect(c.ctx)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		<-c.ctx.Done()
		closeWithoutAlert(nc)
	})
	r := &replyReader{Reader: bufio.NewReaderSize(nc, readBufferLen)}
	if err = runHandshake(nc, r); err == nil {
		err = c.node.acceptServer(r.server)
	}
	if err == nil {
		c.readyAt = time.Now()
		c.isReady.Store(true)
		wg.Go(func() { c.writeRequests(nc, &r.server) })
		err = c.readReplies(r)
	}
	c.cancel(err)
	return err
}

// closeWithoutAlert bypasses TLS, whose Close can block on a server that does not read.
func closeWithoutAlert(nc net.Conn) {
	if wrapper, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = wrapper.NetConn()
	}
	_ = nc.Close() // The connection has already failed
}

func (c *conn) writeRequests(nc net.Conn, server *serverInfo) {
	var out []byte
	for c.wake.Wait(c.ctx.Done(), nil) {
		if c.node.client.activeCalls.Load() > 1 {
			runtime.Gosched() // Let other callers add their requests to this write
		}
		out = c.encodeQueued(out[:0], server)
		if len(out) == 0 {
			continue
		}
		if _, err := nc.Write(out); err != nil {
			// The reader may still find replies, so it reports the failure.
			if nc.SetReadDeadline(time.Now().Add(livenessTimeout)) != nil {
				c.cancel(err)
			}
			return
		}
		if cap(out) > 2*maxWriteBytes {
			out = nil
		}
	}
}

// encodeQueued appends queued requests to out, and treats them as sent from then on.
func (c *conn) encodeQueued(out []byte, server *serverInfo) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for ; n < len(c.queued) && len(out) < maxWriteBytes && c.ctx.Err() == nil; n++ {
		req := c.queued[n]
		if req.isExtension && !server.extended {
			c.finishRequest(req, ErrOldServer)
			continue
		}
		out = append(out, req.command...)
		for i := range req.ops {
			out = server.appendOp(out, &req.ops[i])
		}
		req.mayHaveRun = true
		c.sent = append(c.sent, req)
	}
	c.queued = slices.Delete(c.queued, 0, n)
	if len(c.queued) > 0 {
		c.wake.Notify()
	}
	return out
}

// readReplies also reads while no request is in flight, so that it notices a closed connection
// before a write is sent on it.
func (c *conn) readReplies(r *replyReader) error {
	for {
		var req *request
		if _, err := r.Peek(1); err != nil {
			return fmt.Errorf("connection lost: %w", err)
		}
		c.mu.Lock()
		if len(c.sent) > 0 {
			req = c.sent[0]
		}
		c.mu.Unlock()
		if req == nil {
			line, err := r.readLine()
			if errors.Is(err, errServerClosing) {
				return err
			}
			return unexpectedReplyError(line)
		}
		err := req.readAll(r)
		if _, isReply := errors.AsType[*ServerError](err); err != nil && !isReply {
			return err
		}
		c.mu.Lock()
		c.sent = slices.Delete(c.sent, 0, 1)
		c.finishRequest(req, err)
		c.mu.Unlock()
	}
}

func (req *request) readAll(r *replyReader) error {
	if req.readReply != nil {
		return req.readReply(r)
	}
	req.results = make([]kv.Result, 0, len(req.ops))
	for i := range req.ops {
		res, err := r.readResult(&req.ops[i])
		if err != nil {
			return err
		}
		req.results = append(req.results, res)
	}
	return nil
}

// measureStall returns for how long the monitor has seen the same request wait first in line.
func (c *conn) measureStall(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	var first *request
	if len(c.sent) > 0 {
		first = c.sent[0]
	} else if len(c.queued) > 0 {
		first = c.queued[0]
	}
	if first == nil || first != c.oldest {
		c.oldest, c.oldestSince = first, now
	}
	return now.Sub(c.oldestSince)
}

// closeIfOvertaken closes c if it is still being opened, while other started no earlier and has been ready for
// longer than [gracePeriod]. Such a connection may have been opened during an outage, to an old address.
// It has sent no request, so its requests are safe to retry.
func (c *conn) closeIfOvertaken(other *conn, now time.Time) {
	c.mu.Lock() // If c becomes ready after the check, the lock keeps its writer from sending
	defer c.mu.Unlock()
	if c.isReady.Load() || !other.isReady.Load() || other.startedAt.Before(c.startedAt) {
		return
	}
	if now.Sub(other.readyAt) > gracePeriod(other.readyAt.Sub(other.startedAt)) {
		c.cancel(errConnReplaced)
	}
}

// failQueued fails the requests that have not been sent, so that their callers try another node.
func (c *conn) failQueued(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, req := range c.queued {
		c.finishRequest(req, err)
	}
	c.queued = nil
}

// closeIfIdle closes the connection if it has no request. A connection that is still being opened
// stays, so that a slow login can finish.
// The close keeps later writes off a connection that may be dead, where they would end in doubt.
func (c *conn) closeIfIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isReady.Load() && len(c.queued)+len(c.sent) == 0 {
		c.cancel(errConnReplaced)
	}
}
