package frontend

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime/debug"

	"unkai/internal/base/account"
	"unkai/internal/base/socket"
	"unkai/internal/datapath/admission"
)

// Conn is a client connection of any protocol. It has one part for each job, and its methods coordinate them. A
// part knows no other part, except that the reader and the writer use the socket. The connection's goroutine owns
// every field, unless the field's comment says otherwise.
//
// The server calls Serve after it accepts the connection. The loop reads input, lets the protocol run the buffered
// requests in batches, and sends the replies. Input that was read while a write was blocked (the backlog) runs
// next. Setting Quit ends the loop after the current batch. A drain also ends it (runInput).
type Conn struct {
	ID       int64 // Counts from 1 in the order of acceptance
	s        *Server
	port     string // The address of its listener; immutable once the server has registered the connection
	protocol Protocol

	// The protocol sets these fields.
	Need           int    // Length that Input must reach before parsing can continue, if known; reset for each batch
	Skip           int    // Bytes of a rejected request that the protocol has yet to discard
	HasQuietWrites bool   // The client expects no reply to some write of the batch
	IsUnordered    bool   // The requests come from independent callers, so their writes need no order
	AwaitsPushes   bool   // The idle timeout does not apply
	LimitNotice    string // Sent if the connection exceeds Config.MaxConns

	// Input
	clientSocket             // client_socket.go
	reader       reader      // reader.go
	in           inputBuffer // input_buffer.go
	ahead        readAhead   // read_ahead.go

	// Execution and output
	*Workspace           // workspace.go; nil while waiting for input
	exec       execState // execute.go
	writer     writer    // writer.go
	identity             // auth.go
	connCounts           // counters.go

	// Resources
	occupant              // eviction.go
	charged     int       // The part of admission.Memory that covers the read and reply buffers; see memory.go
	recentReads readCount // idle_stack.go

	// Closing
	closeState           // close.go
	drainState           // drain.go
	idle       idleTimer // idle_timeout.go
}

func newConn(s *Server, nc net.Conn) *Conn {
	opened := s.total.opened.Load()
	queue := int(opened) % len(s.replyQueues)
	ctx, cancel := context.WithCancel(context.Background())
	c := &Conn{ID: opened + 1, s: s}
	c.clientSocket = clientSocket{nc: nc, cancel: cancel}
	c.reader = reader{sock: &c.clientSocket}
	c.writer = writer{sock: &c.clientSocket, log: s.cfg.Log, queue: &s.replyQueues[queue]}
	c.in = inputBuffer{pool: &s.buffers}
	c.admission = admission.Client{Memory: s.cfg.Memory.NewConsumer(account.Client, ctx.Done()), Done: ctx.Done()}
	c.ahead.backlog = backlog{memory: c.admission.Memory}
	c.address = func() string { return nc.RemoteAddr().String() }
	c.onEvict = c.giveUpSlot
	return c
}

// Serve processes requests until the connection closes. It may return early and continue on another
// goroutine; see idle_stack.go.
func (c *Conn) Serve(protocol Protocol) {
	c.protocol = protocol
	c.reader.receiver = socket.NewReceiver(c.nc)
	c.writer.sender = socket.NewSender(c.nc)
	if c.reader.receiver != nil {
		c.reader.receiver.OnWait = c.in.releaseIfUnused
	}
	c.run()
}

func (c *Conn) run() {
	isOpen := c.serveRequests()
	if isOpen {
		// The new goroutine has a small stack, which saves memory while the connection is idle.
		go c.run()
		return
	}
	c.protocol.Close()
	c.close()
	c.s.removeConn(c)
}

// serveRequests returns true if the connection continues on a new goroutine, and false if it must close.
// A plain TCP connection has a socket.Receiver if the kernel supports TCP_INQ. The receiver saves reads that would
// return EAGAIN. With it, the loop runs inside of read, which calls onRead for each input.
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
		if c.exec.last.Requests <= 1 && c.s.hasSeveralConns() {
			c.reader.maybeYield() // The next request may arrive during the yield, which saves an empty read
		}
	}
	c.sendFinalReplies()
	return false
}

// prepareRead sets up the next read's buffer and deadline. It returns false to end the connection.
func (c *Conn) prepareRead() bool {
	if c.Quit {
		return false
	}
	c.releaseBuffers()
	// Time the wait, because a memory shortage can close stalled connections that hold memory (eviction.go).
	c.beginInputWait(c.s, c.Counts[BytesRead])
	c.reader.isMidRequest = !c.in.isEmpty() || c.Skip > 0
	c.isFinalRead = false
	if !c.updateReadDeadline() {
		return false
	}
	if c.mayBecomeIdle() && !c.AwaitsPushes {
		c.idle.start()
	}
	return true
}

// mayBecomeIdle reports whether Config.IdleTimeout applies to the current read.
func (c *Conn) mayBecomeIdle() bool { return !c.reader.isMidRequest && c.s.cfg.IdleTimeout > 0 }

// updateReadDeadline returns false if the connection must close.
func (c *Conn) updateReadDeadline() bool {
	if c.IsDraining() {
		return c.setDrainDeadline(drainIdleTime)
	}
	deadline := c.reader.requestDeadline()
	if deadline.Equal(c.reader.deadline) {
		return true
	}
	if c.reader.setDeadline(deadline) != nil {
		return false
	}
	// StartDrain may have run concurrently, and its deadline may just have been overwritten. It
	// marks the connection as draining first, so check again.
	return !c.IsDraining() || c.setDrainDeadline(drainIdleTime)
}

// read blocks until input arrives. On a draining connection it retries once after an error: the deadline
// from StartDrain may be too short, and a paused process can see a timeout although a request arrived in time.
func (c *Conn) read() (int, error) {
	for {
		n, err := c.readOnce()
		hasFailed := err != nil && n == 0 && !errors.Is(err, errNewGoroutine)
		mayRetry := c.IsDraining() && !c.Quit && !c.isFinalRead
		if !hasFailed || !mayRetry || !c.setDrainDeadline(finalReadTimeout) {
			return n, err
		}
		c.isFinalRead = true
	}
}

func (c *Conn) readOnce() (int, error) {
	switch {
	case c.reader.receiver != nil:
		return 0, c.reader.receiver.ReadLoop(c.in.space, c.onRead)
	case c.exec.gatherLimit > 0:
		return c.reader.readAndTime(c.in.space())
	}
	return c.nc.Read(c.in.space())
}

// onRead is the receiver's callback. It processes n new bytes and prepares the next read.
// If no more input is waiting, the receiver can skip the read that would return EAGAIN. It does so only if written is
// set, because either that read or a write is needed to detect a connection reset.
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

// processInput handles the result of a read of n bytes: it executes all complete requests and sends
// their replies. It returns false if the connection must close.
// After a slow batch, gatherInput collects waiting input, so that the next batch is larger (pipeline.go).
func (c *Conn) processInput(n int, err error) bool {
	if c.mayBecomeIdle() {
		hasExpired := c.idle.stop()
		if hasExpired {
			return false
		}
	}
	c.addInput(n)
	if err != nil {
		return false
	}
	c.endInputWait(c.s)
	c.gatherInput()
	// Admission control slows down a client that sends in bulk, instead of rejecting its requests.
	continuesStream := c.reader.isMidRequest && c.admission.IsStreaming
	c.admission.IsStreaming = c.in.end >= SmallBuffer || continuesStream
	c.Workspace = c.protocol.AcquireWorkspace()
	isLast := c.runInput()
	for !isLast && !c.Quit && !c.ahead.backlog.isEmpty() {
		taken := c.ahead.backlog.take(c.in.space())
		c.addInput(taken)
		c.gatherInput()
		isLast = c.runInput()
	}
	c.PublishCounts()
	return !isLast && !c.isAborted
}

// addInput records that n bytes have been read into the buffer's free space.
func (c *Conn) addInput(n int) {
	c.in.end += n
	c.Counts[BytesRead] += int64(n)
}

// runInput runs the buffered requests and sends their replies. It returns true if the connection must close.
// It must close if a write fails, the backlog overflows (isRejecting) or a drain completes.
//
// Some libraries resend a whole pipeline after a close, so a drain waits until the client pauses for its replies
// outside a transaction. A drain whose time is up is overdue, and runs no further request. hasInputLeft then tells
// finishDrain that the rest of a pipeline may need error replies.
func (c *Conn) runInput() (isLast bool) {
	// A pipeline needs a longer pause, so confirmPause decides after the requests have shown whether they are one.
	before := c.checkForPause()
	for !c.Quit && c.processBatch() {
		c.hasPipelined = true
	}
	if c.exec.last.Requests > 1 {
		c.hasPipelined = true
	}
	isDrained := c.confirmPause(before, len(c.Out) > 0) && c.isClientDone()
	if !isDrained && c.IsOverdue() {
		c.collectInput(1 /* limit */) // Before the replies, which may cause new requests
		c.hasInputLeft = !c.in.isEmpty()
		c.Quit = true
	}
	if (isDrained || c.Quit) && c.CloseDelay == 0 {
		// The close must arrive with the last reply. Otherwise the client can send a request in between, which fails.
		// A corked socket holds back the end of that reply until the close.
		socket.SetCork(c.plainConn(), true)
	}
	// The queue sends small replies of several connections back to back, which saves CPU time (reply_queue.go).
	isSent := c.tryQueueReply() || c.Flush()
	return isDrained || !isSent || c.ahead.isRejecting()
}

// processBatch processes one batch. It reports whether more requests may be buffered.
func (c *Conn) processBatch() bool {
	if c.IsOverdue() {
		return false
	}
	c.Batch.Reset()
	c.Need = 0
	c.exec.handlerTime = 0
	parsedFrom := c.in.start
	c.exec.last = c.protocol.ProcessBatch()
	if c.Quit || c.HasEnded() || c.ahead.isRejecting() {
		c.Quit = true
		return false
	}
	if c.exec.last.Finished {
		c.reader.endRequest()
	}
	c.reader.expectBytes(max(c.Need, c.Skip))
	c.exec.updateGatherLimit(c.in.start - parsedFrom)
	if c.exec.last.NeedsInput {
		c.ensureReadSpace()
	}
	return !c.exec.last.NeedsInput
}

// Input returns the bytes that have not been consumed. They stay valid until the batch ends.
func (c *Conn) Input() []byte { return c.in.unparsed() }

// Consume removes n bytes from the start of Input.
func (c *Conn) Consume(n int) { c.in.start += n }

// recoverPanic confines a panic in protocol code to this connection. A panic in the handler is not
// recovered and ends the process, because it may leave state that other clients would wait on.
func (c *Conn) recoverPanic() {
	if c.exec.inHandler {
		return
	}
	if p := recover(); p != nil {
		c.s.RecordPanic("closing a connection after a panic",
			slog.Any("client", c.nc.RemoteAddr()), slog.Any("panic", p))
	}
}

// RecordPanic counts and logs a panic. Call it from the function that recovered.
func (s *Server) RecordPanic(message string, attrs ...slog.Attr) {
	s.total.panics.Add(1)
	attrs = append(attrs, slog.String("stack", string(debug.Stack())), slog.String("hint",
		"this is a bug in Unkai; report it with this log entry"))
	s.cfg.Log.LogAttrs(context.Background(), slog.LevelError, message, attrs...)
}

// close closes the socket and frees the connection's memory.
func (c *Conn) close() {
	c.writer.close()
	c.Release(int(c.admission.Memory.Balance()))
	c.in.returnToPool()
}
