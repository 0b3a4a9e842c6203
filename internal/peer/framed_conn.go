package peer

import (
	"cmp"
	"errors"
	"math"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/base/socket"
	"unkai/internal/peer/positions"
)

// Liveness timeouts are counted in clock ticks, which do not advance while this process is paused.
// A node that resumes therefore does not declare others dead.
// heartbeatTicks fits three times into minTimeoutTicks, so one late heartbeat does not close a connection.
const (
	tick              = 10 * time.Millisecond
	heartbeatTicks    = int64(150 * time.Millisecond / tick) // Time without a write before a heartbeat
	writeTimeoutTicks = int64(5 * time.Second / tick)        // Time that one chunk may block
	_                 = uint64(minTimeoutTicks - 3*heartbeatTicks)
)

const (
	// The queue limits bound the memory that a slow peer can occupy. At the limit, an outbound connection fails new
	// calls with ErrBusy, and an inbound one stops reading requests.
	maxQueuedBytes = 16 << 20  // Per connection; a single frame may be longer
	minQueuedBytes = 6 << 20   // With little memory
	maxSpareBytes  = 1 << 20   // Larger send buffers are not reused
	maxDirectWrite = 16 << 10  // Larger bursts go to the writer goroutine
	writeChunkLen  = 256 << 10 // Per Write, so that progress is visible
)

var (
	errUnresponsive = errors.New("the node was unresponsive for longer than usual")
	errWriteTimeout = errors.New("sending was blocked for five seconds")
	errStopped      = errors.New("this node is stopping")
	errDrained      = errors.New("connection drained for shutdown")
	errClosedByPeer = errors.New("the other side closed the connection")
	errPeerStopping = errors.New("that node is stopping")
	errIdle         = errors.New("the connection was idle")
)

// framedConn is the part common to inbound and outbound connections. Frames are queued in a buffer, and a writer
// goroutine writes all that were queued since its last write. It yields once first but never waits for more, so
// writes grow only with load. Without load, the goroutine that queues a frame writes it directly, which saves
// waking the writer.
//
// It also detects that the other node has failed (checkLiveness). outbound and inbound add the calls and the requests.
type framedConn struct {
	clock      *clock           // Shared by the Transport
	localDelay *failureDetector // Shared by the Transport
	detector   *failureDetector // For the other node
	memory     *account.Account // May be nil

	mu            sync.Mutex      // Guards the fields in this block
	nc            net.Conn        // nil while dialing
	writerCond    sync.Cond       // The writer waits for frames
	readerCond    sync.Cond       // The reader waits for capacity
	readerBlocked bool            // The reader waits for readerCond
	sendBuf       []byte          // Queued frames
	spare         []byte          // An empty buffer that becomes the next sendBuf; may be nil
	largeFrames   [][]byte        // Too long to copy under the lock
	queueLimit    int             // For queuedBytes; constant after init
	queuedBytes   int             // In sendBuf and largeFrames
	writingBytes  int             // Taken by the writer
	openBytes     int             // Of the received requests without a response
	charged       int             // See updateCharge
	burst         uint64          // Sequence number of the burst being queued, whose calls are still unsent
	writerIdle    bool            // The writer is waiting and no direct write is running
	sender        *socket.Sender  // For direct writes; nil if unsupported
	directWrite   bool            // A direct write is running
	closed        bool            // Never cleared; set together with cause
	draining      bool            // Write the queued frames, then close
	cause         error           // Why the connection closed
	wg            *sync.WaitGroup // Transport.Close waits for it
	stats         api.Link
	attributed    Traffic // The part of stats that Transport.zoneTraffic includes

	localCluster, remoteCluster uint64 // Cluster IDs from the handshake
	remoteVersion               uint8  // The other side's highest protocol version
	// link is nil unless the two sides exchange the positions of their stores, which reveal a node that runs on an old
	// copy of its data (positions.go). Sending needs mu.
	link *positions.Link

	// The other side can time out only after a ping. Pings are sent when a response is overdue and,
	// rarely, when the connection is idle. Idle gateway connections, of which there may be thousands, get no periodic
	// pings.
	gateway       bool         // The dialer is a gateway
	awaitingSince atomic.Int64 // Tick since which a response is due; 0 if none
	pingedAt      atomic.Int64 // Backdated tick of the outstanding ping; 0 if none

	up           atomic.Bool  // Connected and not closed
	onUpChange   func()       // May be nil
	readingSince atomic.Int64 // Tick since which the reader has waited for input; 0 if it is busy
	lastRead     atomic.Int64 // Tick
	writingSince atomic.Int64 // Tick at which a blocking write started; 0 if none
	lastWrite    atomic.Int64 // Tick
	midFrame     atomic.Bool  // Part of a frame has been read
}

func (fc *framedConn) init(t *Transport, detector *failureDetector) {
	fc.clock = t.clock
	fc.localDelay = &t.localDelay
	fc.detector = detector
	fc.wg = &t.wg
	fc.memory = t.cfg.Memory
	fc.queueLimit = maxQueuedBytes
	if fc.memory != nil {
		fc.queueLimit = int(min(max(fc.memory.Size()/4, minQueuedBytes), maxQueuedBytes))
	}
	fc.writerCond.L, fc.readerCond.L = &fc.mu, &fc.mu
	fc.lastWrite.Store(t.clock.currentTick())
}

// recordHandshake copies the results of the handshake. Call it before run.
func (fc *framedConn) recordHandshake(hc *establishedConn) {
	fc.localCluster = hc.localHello.cluster
	fc.remoteCluster = hc.remoteHello.cluster
	fc.remoteVersion = hc.remoteHello.maxVersion
	fc.mu.Lock()
	defer fc.mu.Unlock()
	fc.link = hc.link
	if fc.link != nil && fc.queuedBytes > 0 { // The position must precede the calls that were queued during the dial
		queued := fc.sendBuf
		fc.sendBuf = nil
		fc.queuePosition(MsgControl, false /* isLarge */)
		fc.sendBuf = append(fc.sendBuf, queued...)
	}
}

// writerHasWork reports whether the writer must send frames or exit. fc.mu must be held.
func (fc *framedConn) writerHasWork() bool { return fc.queuedBytes != 0 || fc.closed || fc.draining }

// isQueueFull reports whether n more bytes exceed the limit. An empty queue accepts any frame.
func (fc *framedConn) isQueueFull(n int) bool {
	return fc.queuedBytes > 0 && fc.queuedBytes+n > fc.queueLimit
}

// queueFrame queues f. body is the result of prepareBody for f.body. The large frames of a burst are sent after its
// small ones, so frames may be sent out of order. fc.mu must be held.
func (fc *framedConn) queueFrame(f *frame, body preparedBody) {
	if fc.link != nil {
		f.advance = fc.queuePosition(f.kind, body.b != nil)
	}
	if body.b != nil {
		fc.largeFrames = append(fc.largeFrames, body.finishFrame(f))
	} else {
		fc.sendBuf = appendFrame(fc.sendBuf, f)
	}
	fc.queuedBytes += frameOverhead + len(f.body)
	fc.updateCharge()
}

// updateCharge charges the connection's queues to the account. It rounds them down to whole chunks, so
// that small messages do not touch the shared counter. fc.mu must be held.
func (fc *framedConn) updateCharge() {
	bytes := fc.openBytes
	if !fc.closed {
		bytes += fc.queuedBytes + fc.writingBytes
	}
	bytes -= bytes % writeChunkLen
	if bytes != fc.charged && fc.memory != nil {
		fc.memory.Add(bytes - fc.charged)
		fc.charged = bytes
	}
}

// flushQueue starts writing the queued frames and reports whether it wrote them all itself. With
// direct set, it tries a non-blocking write instead of waking the writer, which is best when no
// more frames are about to follow. fc.mu must be held; it is released during the write.
func (fc *framedConn) flushQueue(direct bool) (written bool) {
	if !fc.writerIdle || fc.queuedBytes == 0 {
		return false // An active writer checks the queue again
	}
	fc.writerIdle = false
	if !direct || fc.sender == nil || fc.queuedBytes > maxDirectWrite || fc.closed {
		fc.writerCond.Signal()
		return false
	}
	fc.directWrite = true
	out, _ := fc.takeBurst() // A large frame would exceed maxDirectWrite
	fc.mu.Unlock()
	fc.lastWrite.Store(fc.clock.currentTick())
	n := fc.sender.TrySend(out)
	fc.mu.Lock()
	fc.directWrite = false
	written = n == len(out)
	if written {
		fc.spare = out[:0]
	} else { // Requeue the rest; the writer will block or get the error
		fc.sendBuf = append(out[n:], fc.sendBuf...)
		fc.queuedBytes += len(out) - n
		fc.stats.BytesOut -= int64(len(out) - n)
	}
	fc.writerIdle = !fc.writerHasWork()
	if !fc.writerIdle {
		fc.writerCond.Signal()
	}
	return written
}

// takeBurst removes and returns all queued frames. fc.mu must be held.
func (fc *framedConn) takeBurst() (out []byte, large [][]byte) {
	out, large = fc.sendBuf, fc.largeFrames
	fc.stats.BytesOut += int64(fc.queuedBytes)
	fc.sendBuf = fc.spare
	fc.spare = nil
	fc.largeFrames = nil
	fc.queuedBytes = 0
	fc.burst++
	fc.wakeReader()
	return out, large
}

func (fc *framedConn) wakeReader() {
	if fc.readerBlocked {
		fc.readerBlocked = false
		fc.readerCond.Signal()
	}
}

// readFrames calls onFrame for each frame until onFrame fails or the connection ends. After the
// last frame of each read it calls onDrained, which reports whether it wrote to the connection.
// After such a write, socket.ReadLoop can skip a read that would return EAGAIN.
// Only time spent waiting for input counts toward the other node's timeout.
func (fc *framedConn) readFrames(onFrame func(*frame) error, onDrained func() bool) error {
	var r frameReader
	processFrames := func() (written bool, err error) {
		for {
			f, err := r.next()
			if f == nil {
				return onDrained(), err
			}
			if fc.link != nil {
				err = fc.receivePosition(f)
			}
			if err == nil {
				err = onFrame(f)
			}
			if err != nil {
				return false, err
			}
		}
	}
	if _, err := processFrames(); err != nil { // Allocates the read buffer
		return err
	}
	var waitStart int64
	err := socket.ReadLoop(fc.nc, func() []byte {
		if r.hasPartialFrame() != fc.midFrame.Load() {
			fc.midFrame.Store(r.hasPartialFrame())
		}
		waitStart = fc.clock.currentTick()
		fc.readingSince.Store(waitStart)
		return r.freeSpace()
	}, func(n int) (bool, error) {
		fc.recordInput(waitStart, n)
		r.recordRead(n)
		return processFrames()
	})
	fc.readingSince.Store(0)
	return r.wrapEOF(err)
}

// recordInput records that n bytes arrived after a wait that began at tick waitStart.
func (fc *framedConn) recordInput(waitStart int64, n int) {
	now := fc.clock.currentTick()
	fc.lastRead.Store(now)
	fc.readingSince.Store(0)
	pingedAt := fc.pingedAt.Load()
	silence := fc.unexplainedSilence(now, waitStart, pingedAt)
	if silence > heartbeatTicks && pingedAt != 0 {
		fc.detector.recordSilence(now, silence)
	}
	if pingedAt != 0 {
		fc.pingedAt.Store(0)
	}
	fc.detector.markSeen(now)
	fc.mu.Lock()
	fc.stats.BytesIn += int64(n)
	fc.mu.Unlock()
}

// unexplainedSilence returns the ticks without input that distance does not explain. The response to a
// ping cannot arrive sooner than one round trip after it.
func (fc *framedConn) unexplainedSilence(now, waitStart, pingedAt int64) int64 {
	if pingedAt != 0 {
		pingedAt += fc.detector.roundTripTicks()
	}
	return now - max(waitStart, pingedAt)
}

// writeLoop is the writer goroutine. It returns errDrained once the connection is closed, or has drained
// and sent the final frame.
func (fc *framedConn) writeLoop() error {
	for {
		fc.mu.Lock()
		fc.writingBytes = 0
		fc.updateCharge()
		for fc.directWrite || !fc.writerHasWork() {
			fc.writerIdle = !fc.directWrite
			fc.writerCond.Wait()
			fc.mu.Unlock()
			runtime.Gosched() // Let other goroutines add frames to this burst
			fc.mu.Lock()
		}
		fc.writerIdle = false
		if fc.closed {
			fc.mu.Unlock()
			return errDrained
		}
		if fc.queuedBytes == 0 { // Every admitted request has its response
			fc.mu.Unlock()
			// The final frame tells the dialer that its calls without a response were not executed.
			final := appendFrame(nil, &frame{typ: frameHeartbeat, id: finalID})
			return cmp.Or(fc.writeAll(final), errDrained)
		}
		fc.writingBytes = fc.queuedBytes
		out, large := fc.takeBurst()
		fc.mu.Unlock()

		if err := fc.writeAll(out); err != nil {
			return err
		}
		for _, b := range large {
			if err := fc.writeAll(b); err != nil {
				return err
			}
		}
		if cap(out) <= maxSpareBytes {
			fc.mu.Lock()
			fc.spare = out[:0]
			fc.mu.Unlock()
		}
	}
}

func (fc *framedConn) writeAll(out []byte) error {
	for len(out) > 0 {
		now := fc.clock.currentTick()
		fc.lastWrite.Store(now)
		chunk := out[:min(len(out), writeChunkLen)]
		n := fc.sender.TrySend(chunk)
		if n == 0 {
			var err error
			fc.writingSince.Store(now)
			n, err = fc.nc.Write(chunk)
			fc.writingSince.Store(0)
			if err != nil {
				return err
			}
		}
		out = out[n:]
	}
	return nil
}

// checkLiveness returns an error if the other node has timed out, and otherwise the ticks until the
// next check. It also sends heartbeats and pings. A connection is pinged soon if a response
// is due, and otherwise after pingAfter ticks without input.
func (fc *framedConn) checkLiveness(now, pingAfter int64) (nextCheck int64, err error) {
	readingSince, pingedAt := fc.readingSince.Load(), fc.pingedAt.Load()
	if readingSince != 0 && pingedAt != 0 {
		if fc.exceedsTimeout(now, fc.unexplainedSilence(now, readingSince, pingedAt)) {
			return 0, errUnresponsive
		}
	} else if fc.hasWriteTimedOut(now, readingSince) {
		return 0, errWriteTimeout
	}
	if pingedAt != 0 || readingSince == 0 || fc.midFrame.Load() {
		// While the reader is busy or in the middle of a long frame, the other node's ping may be
		// stuck behind that input. Send heartbeats without waiting for it.
		if now-fc.lastWrite.Load() >= heartbeatTicks {
			fc.sendHeartbeat(pingID)
		}
		return 1, nil
	}
	// The connection has no outstanding ping. Find when the next one is due.
	untilPing := int64(math.MaxInt64)
	if !fc.gateway {
		idleSince := max(readingSince, fc.detector.lastSeen.Load(), fc.detector.lastPing.Load()+pingStagger)
		untilPing = idleSince + pingAfter - now
	}
	if awaitingSince := fc.awaitingSince.Load(); awaitingSince != 0 {
		untilPing = min(untilPing, max(readingSince, awaitingSince)+heartbeatTicks-now)
	}
	if untilPing <= 0 {
		fc.sendPing()
		return maxSleepTicks, nil
	}
	return untilPing, nil
}

// exceedsTimeout reports whether a silence in the input is too long, given the recent silences of the other
// node and the scheduling delays of this one. The first test avoids the locks of both detectors.
func (fc *framedConn) exceedsTimeout(now, silence int64) bool {
	return silence >= minTimeoutTicks && silence >= fc.detector.timeoutTicks(now) &&
		silence >= fc.localDelay.timeoutTicks(now)
}

// hasWriteTimedOut reports whether a write has blocked for too long while pings cannot reveal a
// failure. That is the case if the reader is blocked, and on a gateway connection with no response due.
func (fc *framedConn) hasWriteTimedOut(now, readingSince int64) bool {
	writingSince := fc.writingSince.Load()
	if writingSince == 0 || now-writingSince < writeTimeoutTicks {
		return false
	}
	isReaderBlocked := readingSince == 0 && now-fc.lastRead.Load() >= writeTimeoutTicks
	isNeverPinged := fc.gateway && fc.awaitingSince.Load() == 0
	return isReaderBlocked || isNeverPinged
}

// sendPing asks the other node for a heartbeat. It backdates the ping by one heartbeat interval, so
// that the timeout includes the silence before it.
func (fc *framedConn) sendPing() {
	if !fc.up.Load() {
		return
	}
	if !fc.pingedAt.CompareAndSwap(0, fc.clock.currentTick()-heartbeatTicks) {
		return // A ping is already outstanding
	}
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if !fc.closed { // Ping even if requests are queued, because their responses may be slow
		fc.queueFrame(&frame{typ: frameHeartbeat, id: pingID}, preparedBody{})
		fc.flushQueue(true /* direct */)
	}
}

// sendHeartbeat signals that this node is alive. Queued frames serve that purpose too. With pingID, it also requests
// a heartbeat in return. Unlike sendPing, it does not start a timeout.
func (fc *framedConn) sendHeartbeat(id uint64) {
	f := &frame{typ: frameHeartbeat, id: id}
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if !fc.closed && fc.queuedBytes == 0 {
		fc.queueFrame(f, preparedBody{})
		fc.flushQueue(true /* direct */)
	}
}

// handlePing responds to a ping. It postpones this node's own ping, because the other node will
// ping again first. It wakes the monitor goroutine to reschedule while the process is awake anyway.
func (fc *framedConn) handlePing() {
	fc.sendHeartbeat(0 /* id */)
	if !fc.gateway {
		fc.detector.lastPing.Store(fc.clock.currentTick())
		fc.clock.wakeMonitor()
	}
}

// run starts the writer goroutine, calls read until the connection ends, and returns the cause.
func (fc *framedConn) run(c net.Conn, read func() error) error {
	fc.mu.Lock()
	fc.nc, fc.sender = c, socket.NewSender(c)
	closed := fc.closed
	fc.mu.Unlock()
	if closed {
		_ = c.Close()
		return fc.cause
	}
	fc.setUp(true)
	fc.clock.wakeMonitor() // The other side may expect heartbeats
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := fc.writeLoop()
		if errors.Is(err, errDrained) && closeWrite(c) {
			return // The reader ends when the other side closes
		}
		fc.closeWithError(err)
	}()
	fc.closeWithError(read())
	<-done
	return fc.cause
}

func (fc *framedConn) setUp(isUp bool) {
	if fc.up.Swap(isUp) != isUp && fc.onUpChange != nil {
		fc.onUpChange()
	}
}

// closeWithError closes the connection without blocking and records err if it is the first cause.
func (fc *framedConn) closeWithError(err error) {
	fc.setUp(false)
	fc.mu.Lock()
	defer fc.mu.Unlock()
	if !fc.closed {
		fc.closed, fc.cause = true, err
		fc.updateCharge()
		if c := fc.nc; c != nil { // Close waits for the reader, which may be waiting for this caller
			fc.wg.Go(func() { _ = c.Close() })
		}
	}
	fc.writerCond.Signal()
	fc.wakeReader()
}

// closeWrite half-closes c, after which the other side closes the connection. A full close with
// unread input would send a TCP reset, which could destroy the last frames sent.
func closeWrite(c net.Conn) bool {
	closer, ok := c.(interface{ CloseWrite() error })
	return ok && closer.CloseWrite() == nil
}

// startDrain closes the connection after the queued frames are written. fc.mu must be held.
func (fc *framedConn) startDrain() {
	fc.draining = true
	fc.writerCond.Signal()
	fc.wakeReader()
}
