package frontend

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/socket"
	"unkai/internal/datapath/admission"
)

const (
	// SmallBuffer is the size up to which a buffer does not count against the account.
	SmallBuffer = admission.FreeBytes
	// MaxOps limits the operations in a batch, and so the time until replies are written.
	MaxOps = 128
	// maxPooledValues limits the buffer for values that an unused workspace keeps while memory is plentiful.
	maxPooledValues = 3 << 20
	// flushThreshold is the size of pending replies, in bytes, that triggers an early write.
	flushThreshold = 64 << 10
	// readTimeout limits the time to receive a whole request after its first byte. writeTimeout
	// limits the time for a client to accept one write. Both are extended for large payloads at
	// minTransferRate bytes per second.
	readTimeout     = 60 * time.Second
	writeTimeout    = 60 * time.Second
	minTransferRate = 64 << 10
)

// closedForIdle is the value of Conn.idleSince after the idle timeout has closed the connection.
const closedForIdle = 1

// Protocol parses the requests of one connection and formats their replies.
type Protocol interface {
	// AcquireWorkspace is called when input arrives, and ReleaseWorkspace before the connection waits
	// for more. If dropReferences is set, the workspace must not keep requests or values reachable.
	AcquireWorkspace() *Workspace
	ReleaseWorkspace(dropReferences bool)
	// ProcessBatch consumes some complete requests, runs them and appends their replies.
	ProcessBatch() Progress
	// RejectRequest is called if the account has no space for the incomplete request. It
	// returns true if it has appended a reply and will discard the request.
	RejectRequest() bool
	// NewRejecter is called if the rest of a pipeline must not run. The connection writes the input that it drops to the
	// result, sends what it reads from it, and closes.
	NewRejecter(cause error) io.ReadWriter
	// Close releases what the protocol has reserved.
	Close()
}

// Progress describes a processed batch.
type Progress struct {
	Requests   int
	Ops        int
	Limit      int  // The number of operations that the batch could have had
	Quiet      bool // The client expects no reply to the first request
	Finished   bool // The end of a request was consumed
	NeedsInput bool // No complete request is left
}

// Conn is a client connection. Its own goroutine owns all fields except the atomic ones and those
// guarded by a lock.
type Conn struct {
	s          *Server
	ID         int64 // Counts from 1 in the order of acceptance
	nc         net.Conn
	port       string       // The address of its listener
	idleSince  atomic.Int64 // Unix nanoseconds; 0 while busy
	drainStart atomic.Int64 // On the scale of Server.Uptime, plus 1; 0 unless the connection drains
	protocol   Protocol
	cancel     context.CancelFunc // Closes client.Done
	ahead      readAhead
	identity
	occupant

	*Workspace     // nil while waiting for input
	Counts         CommandCounts
	Need           int           // Length that Input must reach before parsing can continue, if known
	Skip           int           // Bytes of a rejected request that the protocol has yet to discard
	HasQuietWrites bool          // The client expects no reply to some write of the batch
	Quit           bool          // Close after the current batch
	CloseDelay     time.Duration // How long to wait before closing after a failure
	DrainNotice    string        // Sent before the connection closes in a drain
	LimitNotice    string        // Sent if the connection exceeds Config.MaxConns
	AwaitsPushes   bool          // The idle timeout does not apply
	InTransaction  bool          // The next requests depend on state that a new connection would lack
	// ResendsUnanswered means that the library repeats no request that has had its reply.
	ResendsUnanswered bool

	small   *[]byte // Pooled read buffer; nil while buf is a large buffer
	buf     []byte  // Unparsed input is buf[r:w]
	r, w    int
	charged int // For the read and reply buffers

	gatherLimit     int  // Bytes of waiting input to collect before the next batch; see pipeline.go
	inputWasWaiting bool // The last read did not block; only for connections without a receiver

	receiver    *socket.Receiver // nil if the kernel or connection type does not support it
	sender      *socket.Sender   // nil if unsupported
	writeMu     sync.Mutex       // Held until the latest reply is written, possibly by another goroutine
	replyQueue  *replyQueue      // Shared with other connections
	queuedReply []byte           // The reply that waits in replyQueue
	nextQueued  *Conn            // Guarded by replyQueue.mu
	partial     bool             // Part of a request has arrived
	finalRead   bool             // A draining connection is in its last read

	partialSince                time.Time // When the partial request was first seen
	partialSize                 int       // Its length, as far as known
	readDeadline, writeDeadline time.Time
	hasPipelined                bool // The client has sent a request before it had the previous reply
	hasInputLeft                bool // A drain was overdue while requests were waiting
	writeFailed                 bool
	inHandler                   bool // Running the handler or a deferred command; see recoverPanic
	failed                      bool // Closing because an operation failed; later requests get no reply
	lostFraming                 bool // Closing because the start of the next request is unknown

	last        Progress      // Of the latest batch
	handlerTime time.Duration // Of the latest batch
	yieldCount  uint32
	activity    activity

	mu        sync.Mutex
	published CommandCounts // Copy of counts for other goroutines; guarded by mu
}

func newConn(s *Server, nc net.Conn) *Conn {
	opened := s.total.opened.Load()
	queue := int(opened) % len(s.replyQueues)
	ctx, cancel := context.WithCancel(context.Background())
	c := &Conn{s: s, ID: opened + 1, nc: nc, cancel: cancel, replyQueue: &s.replyQueues[queue]}
	c.client = admission.Client{Memory: s.cfg.Memory.NewHolder(account.Client, ctx.Done()), Done: ctx.Done()}
	c.address = func() string { return nc.RemoteAddr().String() }
	c.abort = c.giveUpSlot
	return c
}

// Serve processes requests until the connection closes. It may return early and continue on another
// goroutine; see idle_stack.go.
func (c *Conn) Serve(protocol Protocol) {
	c.protocol = protocol
	c.receiver, c.sender = socket.NewReceiver(c.nc), socket.NewSender(c.nc)
	if c.receiver != nil {
		c.receiver.OnWait = c.releaseReadBuffer
	}
	c.run()
}

func (c *Conn) run() {
	if c.serveRequests() {
		go c.run()
		return
	}
	c.protocol.Close()
	c.close()
	c.s.removeConn(c)
}

// serveRequests returns false when the connection must close.
func (c *Conn) serveRequests() (isOpen bool) {
	defer c.recoverPanic()
	for c.prepareRead() {
		n, err := c.read()
		if errors.Is(err, errNewGoroutine) {
			return true
		}
		if !c.processInput(n, err) {
			break
		}
		c.maybeYield()
	}
	c.sendFinalReplies()
	return false
}

// processInput handles the result of a read of n bytes: it executes all complete requests and sends
// their replies. It returns false if the connection must close.
func (c *Conn) processInput(n int, err error) bool {
	if !c.partial && c.s.cfg.IdleTimeout > 0 && c.idleSince.Swap(0) == closedForIdle {
		return false
	}
	c.addInput(n)
	if err != nil {
		return false
	}
	c.endInputWait(c.s)
	c.gatherInput()
	continuesStream := c.partial && c.client.IsStreaming
	c.client.IsStreaming = c.w >= SmallBuffer || continuesStream
	c.Workspace = c.protocol.AcquireWorkspace()
	isLast := c.runInput()
	for !isLast && !c.Quit && len(c.ahead.backlog) > 0 {
		c.addInput(c.takeBacklog(c.readSpace()))
		c.gatherInput()
		isLast = c.runInput()
	}
	c.PublishCounts()
	return !isLast && !c.failed
}

// runInput runs the buffered requests and sends their replies. It returns true if the connection must close.
func (c *Conn) runInput() (isLast bool) {
	hadPipelined := c.hasPipelined
	wasDraining := c.IsDraining()
	hasPaused := wasDraining && c.awaitPause()
	for !c.Quit && c.processBatch() {
		c.hasPipelined = true
	}
	c.hasPipelined = c.hasPipelined || c.last.Requests > 1
	switch {
	case !c.IsDraining():
	case !c.hasPipelined: // Until the client has its reply, it sends no other request
		mayStartPipeline := !wasDraining && !c.ResendsUnanswered // Nothing has looked for further requests
		hasPaused = hasPaused || (len(c.Out) > 0 && !mayStartPipeline)
	case !hadPipelined && !c.ResendsUnanswered: // awaitPause was too brief for a pipeline
		hasPaused = false
	}
	isDone := hasPaused && c.isClientDone()
	if !isDone && c.IsOverdue() {
		c.collectInput(1) // Before the replies, which may cause new requests
		c.hasInputLeft = c.r < c.w
		c.Quit = true
	}
	isSent := c.tryQueueReply() || c.Flush()
	return isDone || !isSent || c.ahead.rejecter != nil
}

func (c *Conn) addInput(n int) {
	c.w += n
	c.Counts[BytesRead] += int64(n)
}

// maybeYield lets other goroutines run before the next read. A client that sends one request at a
// time may send its next one during the yield, which saves a read that returns EAGAIN. Every third
// call does not yield, because the runtime does not poll the network while goroutines keep
// yielding. Only connections without a receiver get here, and save about 5% of their CPU time.
func (c *Conn) maybeYield() {
	if c.last.Requests > 1 || c.s.open.Load() < 2 {
		return
	}
	c.yieldCount++
	if c.yieldCount%3 != 0 {
		runtime.Gosched()
	}
}

// recoverPanic confines a panic in protocol code to this connection. A panic in the handler is not
// recovered and ends the process, because it may leave state that other clients would wait on.
func (c *Conn) recoverPanic() {
	if c.inHandler {
		return
	}
	if p := recover(); p != nil {
		c.s.RecordPanic("closing a connection after a panic", slog.Any("client", c.nc.RemoteAddr()), slog.Any("panic", p))
	}
}

// RecordPanic counts and logs a panic. Call it from the function that recovered.
func (s *Server) RecordPanic(message string, attrs ...slog.Attr) {
	s.total.panics.Add(1)
	attrs = append(attrs, slog.String("stack", string(debug.Stack())), slog.String("hint", "this is a bug in Unkai; report it with this log entry"))
	s.cfg.Log.LogAttrs(context.Background(), slog.LevelError, message, attrs...)
}

func (c *Conn) close() {
	c.writeMu.Lock()
	_ = c.nc.Close() // The client can no longer be notified of an error
	c.writeMu.Unlock()
	c.Release(int(c.client.Memory.Held()))
	if c.small != nil {
		c.s.buffers.Put(c.small)
	}
}

// prepareRead sets up the next read's buffer and deadline. It returns false to end the connection.
func (c *Conn) prepareRead() bool {
	if c.Quit {
		return false
	}
	c.releaseBuffers()
	c.beginInputWait(c.s, c.Counts[BytesRead])
	c.partial, c.finalRead = c.w > c.r || c.Skip > 0, false
	if !c.updateReadDeadline(c.partial) {
		return false
	}
	if !c.partial && c.s.cfg.IdleTimeout > 0 && !c.AwaitsPushes {
		c.idleSince.Store(time.Now().UnixNano())
	}
	return true
}

// read blocks until input arrives. On a draining connection it retries once after an error: the deadline
// from StartDrain may be too short, and a paused process can see a timeout although a request arrived in time.
func (c *Conn) read() (int, error) {
	for {
		n, err := c.readOnce()
		hasFailed := err != nil && n == 0 && !errors.Is(err, errNewGoroutine)
		mayRetry := c.IsDraining() && !c.Quit && !c.finalRead
		if !hasFailed || !mayRetry || !c.setDrainDeadline(finalReadTimeout) {
			return n, err
		}
		c.finalRead = true
	}
}

func (c *Conn) readOnce() (int, error) {
	if c.receiver == nil {
		return c.readBlocking()
	}
	return 0, c.receiver.ReadLoop(c.readSpace, c.onRead)
}

// onRead is the receiver's callback. It processes n new bytes and prepares the next read.
func (c *Conn) onRead(n int) (written bool, err error) {
	before := c.Counts[BytesWritten]
	if !c.processInput(n, nil) || !c.prepareRead() {
		c.Quit = true
		return false, io.EOF
	}
	if c.shouldFreeStack() {
		return false, errNewGoroutine
	}
	return c.Counts[BytesWritten] > before, nil
}

// updateReadDeadline sets one deadline for the whole of a partial request, no matter how many reads
// it takes. Between requests there is no deadline. It returns false if the connection must close.
func (c *Conn) updateReadDeadline(partial bool) bool {
	if c.IsDraining() {
		return c.setDrainDeadline(drainIdleTime)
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
	// StartDrain may have run concurrently, and its deadline may just have been overwritten. It
	// sets drainStart first, so check again.
	return !c.IsDraining() || c.setDrainDeadline(drainIdleTime)
}

func transferTime(size int) time.Duration {
	return time.Duration(size) * (time.Second / minTransferRate)
}

// processBatch processes one batch. It reports whether more requests may be buffered.
func (c *Conn) processBatch() bool {
	if c.IsOverdue() {
		return false
	}
	c.Batch.Reset()
	c.Need, c.handlerTime = 0, 0
	parsedFrom := c.r
	c.last = c.protocol.ProcessBatch()
	if c.Quit || c.HasEnded() || c.ahead.rejecter != nil {
		c.Quit = true
		return false
	}
	if c.last.Finished { // Each request gets its own read deadline
		c.partialSince, c.partialSize = time.Time{}, 0
	}
	c.partialSize = max(c.partialSize, c.Need, c.Skip)
	c.updateGatherLimit(c.r - parsedFrom)
	if c.last.NeedsInput {
		c.ensureReadSpace()
	}
	return !c.last.NeedsInput
}

// Input returns the bytes that have not been consumed. They stay valid until the batch ends.
func (c *Conn) Input() []byte { return c.buf[c.r:c.w] }

// Consume removes n bytes from the start of Input.
func (c *Conn) Consume(n int) { c.r += n }

// NetConn returns the network connection, for its addresses.
func (c *Conn) NetConn() net.Conn { return c.nc }
