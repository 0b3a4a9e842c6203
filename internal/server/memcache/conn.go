package memcache

import (
	"io"
	"net"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/socket"
)

const (
	smallBuffer = 16 << 10
	// maxOps limits the operations in a batch, and so the time until replies are written. See
	// long_batch.go for an exception.
	maxOps = 128
	// maxBatchValueBytes is the size of returned values at which the handler may pause a batch.
	maxBatchValueBytes = 256 << 10
	// flushThreshold is the size of pending replies, in bytes, that triggers an early write.
	flushThreshold = 64 << 10
	// maxLine is the maximum length of a request line. maxKeysLine applies to multi-key gets:
	// memcached has no limit for those, and web frameworks request all their keys in one line.
	maxLine     = 2048
	maxKeysLine = 16 << 20
	// readTimeout limits the time to receive a whole request after its first byte. writeTimeout
	// limits the time for a client to accept one write. Both are extended for large payloads at
	// minTransferRate bytes per second.
	readTimeout     = 60 * time.Second
	writeTimeout    = 60 * time.Second
	minTransferRate = 64 << 10
)

// closedForIdle is the value of conn.idleSince after the idle timeout has closed the connection.
const closedForIdle = 1

// protocol is the client's wire protocol. As in memcached, the first byte determines it.
type protocol uint8

const (
	unknownProtocol protocol = iota
	textProtocol
	binaryProtocol
)

// conn is a client connection. Its own goroutine owns all fields except the atomic ones and those
// guarded by a lock.
type conn struct {
	s         *Server
	id        int64 // Shown by "stats conns"
	nc        net.Conn
	idleSince atomic.Int64 // Unix nanoseconds; 0 while busy
	draining  atomic.Bool
	protocol  protocol
	extended  bool // The client has sent "extensions on"
	authState

	small         *[]byte // Pooled read buffer; nil while buf is a large buffer
	buf           []byte  // Unparsed input is buf[r:w]
	r, w          int
	skip          int     // Bytes of a rejected value that remain to be discarded
	need          int     // Length that buf[r:w] must reach before parsing can continue
	scanned       int     // Length of the prefix of buf[r:] known to have no newline
	noMemoryReply request // Sent if the buffer cannot grow to need; if quiet, the connection closes
	charged       int     // Bytes acquired from the server's budget

	gatherLimit     int  // Bytes of waiting input to collect before the next batch; see pipeline.go
	inputWasWaiting bool // The last read did not block; only for connections without a receiver

	receiver    *socket.Receiver // nil if the kernel or connection type does not support it
	sender      *socket.Sender   // nil if unsupported
	writeMu     sync.Mutex       // Held until the latest reply is written, possibly by another goroutine
	replyQueue  *replyQueue      // Shared with other connections
	queuedReply []byte           // The reply that waits in replyQueue
	nextQueued  *conn            // Guarded by replyQueue.mu
	partial     bool             // Part of a request has arrived
	finalRead   bool             // A draining connection is in its last read

	partialSince                time.Time // When the partial request was first seen
	partialSize                 int       // Its length, as far as known
	readDeadline, writeDeadline time.Time
	drainDeadline               time.Time // When a draining connection closes even if it is still active
	writeFailed                 bool
	quit                        bool // Close after the current batch
	inHandler                   bool // Running the handler or a deferred command; see recoverPanic
	failed                      bool // Closing because an operation failed; later requests get no reply
	lostFraming                 bool // Closing because the start of the next request is unknown

	*workspace       // nil while waiting for input
	isLongBatch bool // The current batch counts in Server.longBatches
	yieldCount  uint32
	list        keyList
	counts      commandCounts

	mu        sync.Mutex
	published commandCounts // Copy of counts for other goroutines; guarded by mu
}

func newConn(s *Server, nc net.Conn) *conn {
	opened := s.total.opened.Load()
	queue := int(opened) % len(s.replyQueues)
	return &conn{s: s, id: opened + 1, nc: nc, workspace: s.workspaces.Get().(*workspace), replyQueue: &s.replyQueues[queue]}
}

func (c *conn) serve() {
	defer c.s.removeConn(c)
	defer c.close()
	defer c.recoverPanic()
	c.receiver, c.sender = socket.NewReceiver(c.nc), socket.NewSender(c.nc)
	for c.prepareRead() && c.processInput(c.read()) {
		c.maybeYield()
	}
	switch {
	case c.writeFailed:
	case c.failed, c.lostFraming:
		c.halfClose()
	case c.extended && c.draining.Load():
		c.announceClose()
	}
}

// processInput handles the result of a read of n bytes: it executes all complete requests and sends
// their replies. It returns false if the connection must close.
func (c *conn) processInput(n int, err error) bool {
	if !c.partial && c.s.cfg.IdleTimeout > 0 && c.idleSince.Swap(0) == closedForIdle {
		return false
	}
	c.w += n
	c.counts[bytesRead] += int64(n)
	if err != nil {
		return false
	}
	c.gatherInput()
	c.workspace = c.s.workspaces.Get().(*workspace)
	// Only a drain that starts before the reply is sent may close the connection at once. Afterwards
	// the client may have sent its next request.
	draining := c.draining.Load()
	singleBatch := true
	for !c.quit && c.processBatch() {
		singleBatch = false
	}
	draining = draining || len(c.out) > 0 && c.draining.Load() // processBatch may have sent the reply
	if !c.tryQueueReply() && !c.flush() {
		return false
	}
	c.publishCounts()
	return !c.failed && (!draining || !singleBatch || !c.isClientDone())
}

// maybeYield lets other goroutines run before the next read. A client that sends one request at a
// time may send its next one during the yield, which saves a read that returns EAGAIN. Every third
// call does not yield, because the runtime does not poll the network while goroutines keep
// yielding.
func (c *conn) maybeYield() {
	if len(c.requests) > 1 || c.s.open.Load() < 2 {
		return
	}
	if c.yieldCount++; c.yieldCount%3 != 0 {
		runtime.Gosched()
	}
}

// recoverPanic confines a panic in protocol code to this connection. A panic in the handler is not
// recovered and ends the process, because it may leave state that other clients would wait on.
func (c *conn) recoverPanic() {
	if c.inHandler {
		return
	}
	if p := recover(); p != nil {
		c.s.total.panics.Add(1)
		c.s.cfg.Log.Error("closing a connection after a panic", "client", c.nc.RemoteAddr(), "panic", p, "stack", string(debug.Stack()),
			"hint", "this is a bug in Unkai; report it with this log entry")
	}
}

func (c *conn) close() {
	c.writeMu.Lock()
	_ = c.nc.Close() // The client can no longer be notified of an error
	c.writeMu.Unlock()
	c.s.budget.release(c.charged)
	if c.small != nil {
		c.s.buffers.Put(c.small)
	}
}

// prepareRead sets up the next read's buffer and deadline. It returns false to end the connection.
func (c *conn) prepareRead() bool {
	if c.quit {
		return false
	}
	c.releaseBuffers()
	if c.buf == nil {
		c.small = c.s.buffers.Get().(*[]byte)
		c.buf = *c.small
	}
	c.partial, c.finalRead = c.w > c.r || c.skip > 0, false
	if !c.updateReadDeadline(c.partial) {
		return false
	}
	if !c.partial && c.s.cfg.IdleTimeout > 0 {
		c.idleSince.Store(time.Now().UnixNano())
	}
	return true
}

// read blocks until input arrives. On a draining connection it retries once after an error.
func (c *conn) read() (int, error) {
	for {
		n, err := c.readOnce()
		if err == nil || n > 0 || c.quit || c.finalRead || !c.draining.Load() || !c.setRetryDeadline(c.partial) {
			return n, err
		}
		c.finalRead = true
	}
}

func (c *conn) readOnce() (int, error) {
	if c.receiver == nil {
		return c.readBlocking()
	}
	return 0, c.receiver.ReadLoop(c.readSpace, c.onRead)
}

func (c *conn) readSpace() []byte { return c.buf[c.w:] }

// onRead is the receiver's callback. It processes n new bytes and prepares the next read.
func (c *conn) onRead(n int) (written bool, err error) {
	before := c.counts[bytesWritten]
	if !c.processInput(n, nil) || !c.prepareRead() {
		c.quit = true
		return false, io.EOF
	}
	return c.counts[bytesWritten] > before, nil
}

// updateReadDeadline sets one deadline for the whole of a partial request, no matter how many reads
// it takes. Between requests there is no deadline. It returns false if the connection must close.
func (c *conn) updateReadDeadline(partial bool) bool {
	if c.draining.Load() {
		return c.setDrainDeadline(partial)
	}
	var deadline time.Time
	if partial {
		if c.partialSince.IsZero() {
			c.partialSince = time.Now()
		}
		deadline = c.partialSince.Add(readTimeout + transferTime(c.partialSize))
	}
	if deadline.Equal(c.readDeadline) {
		return true
	}
	c.readDeadline = deadline
	if c.nc.SetReadDeadline(deadline) != nil {
		return false
	}
	// startDrain may have run concurrently, and its deadline may just have been overwritten. It
	// sets draining first, so check again.
	return !c.draining.Load() || c.setDrainDeadline(partial)
}

func transferTime(size int) time.Duration {
	return time.Duration(size) * (time.Second / minTransferRate)
}

// processBatch parses and executes one batch. It reports whether more requests may be buffered.
func (c *conn) processBatch() bool {
	defer c.endLongBatch()
	c.batch.Reset()
	c.requests, c.scratch = c.requests[:0], c.scratch[:0]
	c.need = 0
	if c.s.cfg.Guard != nil {
		c.updateAuth()
	}
	complete, finishedRequest, parsedFrom := true, false, c.r
	var deferred func() // A command that must run after the earlier requests have their replies
	for !c.quit && deferred == nil && c.canExtendBatch() {
		// Discard the body of a rejected request.
		if c.skip > 0 {
			if c.skipRejectedData(); c.skip > 0 {
				complete = false
				break
			}
			finishedRequest = true
			continue
		}
		if c.r == c.w {
			complete = false
			break
		}
		var ok bool
		if deferred, ok = c.parseRequest(); !ok {
			complete = false
			break
		}
		finishedRequest = finishedRequest || c.skip == 0
	}
	// Each request gets its own read deadline.
	if finishedRequest {
		c.partialSince, c.partialSize = time.Time{}, 0
	}
	c.partialSize = max(c.partialSize, c.need, c.skip)
	elapsed, ok := c.executeBatch()
	if !ok {
		c.quit = true
		return false
	}
	c.updateGatherLimit(c.r-parsedFrom, elapsed)
	if deferred != nil {
		c.inHandler = true
		deferred()
		c.inHandler = false
	}
	if c.quit {
		return false
	}
	if !complete {
		c.ensureReadSpace()
	}
	return complete
}
