package frontend

import (
	"runtime"
	"time"

	"unkai/internal/base/socket"
)

const (
	// readTimeout limits the time to receive a whole request after its first byte. writeTimeout
	// limits the time for a client to accept one write. Both are extended for large payloads at
	// minTransferRate bytes per second.
	// They allow for a slow link, but close the connection of a client that stops during a transfer.
	readTimeout     = 60 * time.Second
	writeTimeout    = 60 * time.Second
	minTransferRate = 64 << 10

	// A connection without a socket.Receiver cannot poll for input. If a read returns within
	// immediateRead, the client is pipelining, and the connection waits gatherWait for more.
	immediateRead = 50 * time.Microsecond
	gatherWait    = time.Millisecond
)

// transferTime returns how long a slow client may take for size bytes.
func transferTime(size int) time.Duration {
	return time.Duration(size) * (time.Second / minTransferRate)
}

// reader reads a client's socket and keeps its read deadline. A request has one deadline, no matter how many
// reads it takes. Between requests there is no deadline, and Server.closeIdleConns enforces Config.IdleTimeout.
// A socket.Receiver uses TCP_INQ to learn whether more input is waiting.
type reader struct {
	sock     *clientSocket
	receiver *socket.Receiver // nil if the kernel or connection type does not support it
	// deadline is the latest argument of setDeadline, which saves setting it again. A drain and a close set
	// the socket's deadline directly, and never return to normal reads.
	deadline time.Time

	isMidRequest bool      // Part of a request had arrived before the current read
	requestStart time.Time // When the connection first waited for the rest of that request; zero before
	requestSize  int       // The request's length, as far as known

	// These fields are used only without a receiver.
	inputWasWaiting bool   // The latest readAndTime did not block
	yieldCalls      uint32 // Calls of maybeYield
}

// requestDeadline returns the deadline for the next read. It starts the clock of an incomplete request.
func (r *reader) requestDeadline() time.Time {
	if !r.isMidRequest {
		return time.Time{}
	}
	if r.requestStart.IsZero() {
		r.requestStart = time.Now()
	}
	return r.requestStart.Add(readTimeout + transferTime(r.requestSize))
}

func (r *reader) setDeadline(deadline time.Time) error {
	r.deadline = deadline
	return r.sock.nc.SetReadDeadline(deadline)
}

// expectBytes records that the current request has at least n bytes.
func (r *reader) expectBytes(n int) { r.requestSize = max(r.requestSize, n) }

// excludeWait extends the request's deadline by the time since start, which the client did not cause.
// The connection calls it after it has waited for memory to grow its input buffer.
func (r *reader) excludeWait(start time.Time) {
	if !r.requestStart.IsZero() {
		r.requestStart = r.requestStart.Add(time.Since(start))
	}
}

// endRequest gives the next request its own deadline.
func (r *reader) endRequest() {
	r.requestStart = time.Time{}
	r.requestSize = 0
}

// readAndTime is a blocking read that updates inputWasWaiting.
func (r *reader) readAndTime(dst []byte) (int, error) {
	start := time.Now()
	n, err := r.sock.nc.Read(dst)
	r.inputWasWaiting = time.Since(start) < immediateRead
	return n, err
}

// isWorthPolling reports whether poll is free or is likely to find input.
func (r *reader) isWorthPolling() bool { return r.receiver != nil || r.inputWasWaiting }

// poll returns 0 if no input is waiting. Without a receiver, it blocks for up to gatherWait. It ignores
// errors, because the next regular read fails too.
func (r *reader) poll(dst []byte) int {
	if r.receiver != nil {
		return r.receiver.TryRead(dst)
	}
	if r.setDeadline(time.Now().Add(gatherWait)) != nil { // Conn.prepareRead replaces it
		return 0
	}
	n, _ := r.sock.nc.Read(dst)
	return n
}

// maybeYield lets other goroutines run before the next read. A client that sends one request at a
// time may send its next one during the yield, which saves a read that returns EAGAIN. Every third
// call does not yield, because the runtime does not poll the network while goroutines keep
// yielding. Only connections without a receiver get here, and save about 5% of their CPU time.
func (r *reader) maybeYield() {
	r.yieldCalls++
	if r.yieldCalls%3 != 0 {
		runtime.Gosched()
	}
}
