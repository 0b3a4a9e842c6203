package peer

import (
	"errors"
	"math"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/socket"
)

// How a connection is judged, in ticks of the Port. Time is counted in ticks
// that really came, so that a node which was itself asleep judges nobody.
const (
	tick       = 10 * time.Millisecond
	beatAfter  = int64(150 * time.Millisecond / tick) // nothing sent: send a beat
	stuckAfter = int64(5 * time.Second / tick)        // one piece would not go out: it is dead
)

const (
	maxGather  = 16 << 20  // bytes that may wait to be written; a single frame may be longer
	keepGather = 1 << 20   // a buffer beyond it is not used again
	maxAtOnce  = 16 << 10  // more is left to the writer
	piece      = 256 << 10 // of one Write, so that progress can be seen
)

var (
	errSilent  = errors.New("the node was unresponsive for longer than usual")
	errStuck   = errors.New("sending was blocked for five seconds")
	errStopped = errors.New("this node is stopping")
	errDrained = errors.New("connection drained for shutdown")
	errHungUp  = errors.New("the other side closed the connection")
	errLeft    = errors.New("that node is stopping")
	errUnused  = errors.New("the connection was idle")
)

// wire is what both ends of a connection have: frames gather in a buffer, and
// one goroutine writes all that gathered since its last write. It yields once
// before it begins, and otherwise nothing waits for more to come: what makes
// the writes longer is load. Where there is none, whoever adds a frame writes it
// at once, so that the goroutine need not be woken up.
type wire struct {
	clock   *clock   // the Port's
	own     *silence // what this node's being late allows the others; the Port's
	silence *silence // of the other node

	mu      sync.Mutex
	c       net.Conn  // nil while it is being dialled
	ready   sync.Cond // the writer waits for frames
	room    sync.Cond // the reader waits until less is open
	blocked bool      // it does
	gather  []byte
	spare   []byte
	large   [][]byte       // frames too long to be copied under the lock
	waiting int            // bytes of both
	batch   uint64         // number of the bytes that gather
	idle    bool           // the writer waits, and nobody else writes
	sender  *socket.Sender // writes without the writer; nil: it cannot
	sending bool           // it does
	closed  bool
	drained bool            // write what is there, then end
	cause   error           // why it ended
	closing *sync.WaitGroup // the Port's, which is waited for
	count   Stats

	mine, theirs uint64 // the clusters as the handshake had them
	newest       uint8  // the highest version that the other speaks

	// quiet is a connection whose other side is judged only while something is awaited from it:
	// the answer to a call, or to the question whether it is there. The latter is put seldom, and
	// never on connections with gateways, of which there may be thousands. Nodes of earlier
	// releases are not quiet: both sides beat all the time.
	quiet    bool
	gateway  bool
	awaiting atomic.Int64 // the tick since which an answer is awaited; 0: none is
	asked    atomic.Int64 // the tick since which its silence counts, as it was asked; 0: it was not

	up      atomic.Bool  // it is connected and has not ended
	reading atomic.Int64 // the tick since which the reader waits; 0: it does not
	readAt  atomic.Int64 // the tick at which it has read last
	writing atomic.Int64 // the tick since which a piece is being written; 0: none
	wrote   atomic.Int64 // the tick of the last write
	amid    atomic.Bool  // a frame has been read in part
}

func (w *wire) init(p *Transport, s *silence) {
	w.clock, w.own, w.silence, w.closing = p.clock, &p.late, s, &p.wg
	w.ready.L, w.room.L = &w.mu, &w.mu
	w.wrote.Store(p.clock.tick())
}

// full reports whether n more bytes are too many. One frame always has room.
func (w *wire) full(n int) bool { return w.waiting > 0 && w.waiting+n > maxGather }

// put adds a frame, whose body may be packed; w.mu is held. Frames have no
// order among themselves.
func (w *wire) put(f frame, p packed) {
	if p.b != nil {
		w.large = append(w.large, p.seal(f))
	} else {
		w.gather = appendFrame(w.gather, f)
	}
	w.waiting += frameRest + len(f.body)
}

// send has what gathered written, and reports whether it is; w.mu is held, but not all the time. At
// once is best when nothing more is about to gather.
func (w *wire) send(atOnce bool) (written bool) {
	if !w.idle || w.waiting == 0 {
		return false // who writes looks again
	}
	w.idle = false
	if !atOnce || w.sender == nil || w.waiting > maxAtOnce || w.closed {
		w.ready.Signal()
		return false
	}
	w.sending = true
	out, _ := w.collect()
	w.mu.Unlock()
	w.wrote.Store(w.clock.tick())
	n := w.sender.TrySend(out)
	w.mu.Lock()
	w.sending = false
	if written = n == len(out); written {
		w.spare = out[:0]
	} else { // the writer waits, or hears why it cannot be sent
		w.gather = append(out[n:], w.gather...)
		w.waiting += len(out) - n
		w.count.BytesOut -= int64(len(out) - n)
	}
	if w.idle = w.waiting == 0 && !w.closed && !w.drained; !w.idle {
		w.ready.Signal()
	}
	return written
}

// collect takes all that gathered; w.mu is held.
func (w *wire) collect() (out []byte, large [][]byte) {
	out, large = w.gather, w.large
	w.count.BytesOut += int64(w.waiting)
	w.gather, w.spare, w.large, w.waiting = w.spare, nil, nil, 0
	w.batch++
	w.wakeReader()
	return out, large
}

func (w *wire) wakeReader() {
	if w.blocked {
		w.blocked = false
		w.room.Signal()
	}
}

// frames gives take each frame that comes, until take fails or the connection ends, and tells through
// when there is no other for now, which reports whether it has written something. While it waits the
// other node can be judged by its silence.
func (w *wire) frames(take func(frame) error, through func() bool) error {
	var r frameReader
	each := func() (written bool, err error) {
		for {
			f, ok, err := r.next()
			if err != nil || !ok {
				return through(), err
			}
			if err := take(f); err != nil {
				return false, err
			}
		}
	}
	if _, err := each(); err != nil { // makes the first room
		return err
	}
	var began int64
	err := socket.ReadLoop(w.c, func() []byte {
		if r.amid() != w.amid.Load() {
			w.amid.Store(r.amid())
		}
		began = w.clock.tick()
		w.reading.Store(began)
		return r.room()
	}, func(n int) (bool, error) {
		w.heard(began, n)
		r.came(n)
		return each()
	})
	w.reading.Store(0)
	return r.ended(err)
}

// heard notes that n bytes have come, which were waited for since began.
func (w *wire) heard(began int64, n int) {
	now := w.clock.tick()
	w.readAt.Store(now)
	w.reading.Store(0)
	asked := w.asked.Load()
	if d := now - max(began, asked); d > beatAfter && (!w.quiet || asked != 0) {
		w.silence.ended(now, d)
	}
	if asked != 0 {
		w.asked.Store(0)
	}
	w.silence.heardAt(now)
	w.mu.Lock()
	w.count.BytesIn += int64(n)
	w.mu.Unlock()
}

// write sends what gathers until the wire is closed or drained.
func (w *wire) write() error {
	for {
		w.mu.Lock()
		for w.sending || w.waiting == 0 && !w.closed && !w.drained {
			w.idle = !w.sending
			w.ready.Wait()
			w.mu.Unlock()
			runtime.Gosched() // who woke it is about to put more, and so are others
			w.mu.Lock()
		}
		w.idle = false
		if w.closed || w.waiting == 0 {
			w.mu.Unlock()
			return errDrained
		}
		out, large := w.collect()
		w.mu.Unlock()

		if err := w.writeAll(out); err != nil {
			return err
		}
		for _, b := range large {
			if err := w.writeAll(b); err != nil {
				return err
			}
		}
		if cap(out) <= keepGather {
			w.mu.Lock()
			w.spare = out[:0]
			w.mu.Unlock()
		}
	}
}

func (w *wire) writeAll(out []byte) error {
	for len(out) > 0 {
		now := w.clock.tick()
		w.wrote.Store(now)
		part := out[:min(len(out), piece)]
		n := w.sender.TrySend(part)
		if n == 0 {
			var err error
			w.writing.Store(now)
			n, err = w.c.Write(part)
			w.writing.Store(0)
			if err != nil {
				return err
			}
		}
		out = out[n:]
	}
	return nil
}

// judge says what is wrong with the other node, if anything, and sees to it that it can judge this
// one. A quiet one is asked whether it is there: soon when it owes an answer, and else after so
// many ticks of silence. It also says after how many ticks to look again.
func (w *wire) judge(now, seldom int64) (again int64, err error) {
	r, asked := w.reading.Load(), w.asked.Load()
	if r != 0 && (!w.quiet || asked != 0) {
		if d := now - max(r, asked); d >= leastSilence && d >= w.silence.most(now) && d >= w.own.most(now) {
			return 0, errSilent
		}
	} else if s := w.writing.Load(); s != 0 && now-s >= stuckAfter && (r == 0 && now-w.readAt.Load() >= stuckAfter || w.gateway && w.awaiting.Load() == 0) {
		return 0, errStuck // a reader that has had no room as long cannot tell by silence, nor who is never asked
	}
	if !w.quiet || asked != 0 || r == 0 || w.amid.Load() {
		// While nothing is read here, or something long, what the other node asks is behind that,
		// also whether this one is there.
		if now-w.wrote.Load() >= beatAfter {
			w.beat()
		}
		return 1, nil
	}
	left := int64(math.MaxInt64)
	if !w.gateway {
		left = max(r, w.silence.heard.Load()) + seldom - now
	}
	if a := w.awaiting.Load(); a != 0 {
		left = min(left, max(r, a)+beatAfter-now)
	}
	if left <= 0 {
		w.ask()
		return restTicks, nil
	}
	return left, nil
}

// ask asks the other node whether it is there. Its silence counts as if it had been heard as
// long ago as a beat takes to come.
func (w *wire) ask() {
	if !w.up.Load() || !w.quiet || !w.asked.CompareAndSwap(0, w.clock.tick()-beatAfter) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed { // also when other frames wait: their answers may take long
		w.put(frame{what: beat, id: ping}, packed{})
		w.send(true)
	}
}

// beat says that this node is there, and on a quiet connection asks whether the other is.
func (w *wire) beat() {
	f := frame{what: beat}
	if w.quiet {
		f.id = ping
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed && w.waiting == 0 {
		w.put(f, packed{})
		w.send(true)
	}
}

// asks is told that the other node asks whether this one is there. So it need not be asked, nor
// soon: it will ask again before. That the clock is to know, while the process is awake.
func (w *wire) asks() {
	w.pong()
	if !w.gateway {
		w.silence.heardAt(w.clock.tick() + askLater)
		w.clock.wake()
	}
}

// pong answers that this node is there.
func (w *wire) pong() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed && w.waiting == 0 {
		w.put(frame{what: beat}, packed{})
		w.send(true)
	}
}

// run carries frames over c until the wire ends, and says why it did.
func (w *wire) run(c net.Conn, read func() error) error {
	w.mu.Lock()
	w.c, w.sender = c, socket.NewSender(c)
	closed := w.closed
	w.mu.Unlock()
	if closed {
		_ = c.Close()
		return w.cause
	}
	w.up.Store(true)
	w.clock.wake() // the other side may wait for beats
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := w.write(); !errors.Is(err, errDrained) || !hangUp(c) {
			w.abort(err)
		}
	}()
	w.abort(read())
	<-done
	return w.cause
}

// abort ends the wire at once, because of err.
func (w *wire) abort(err error) {
	w.up.Store(false)
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.closed, w.cause = true, err
		if c := w.c; c != nil { // closing waits for the reader, who may wait for who calls this
			w.closing.Go(func() { _ = c.Close() })
		}
	}
	w.ready.Signal()
	w.wakeReader()
}

// hangUp says that nothing more will be sent. The other side then closes the
// connection; if this one did, what it has not read could cost the other what
// was sent last.
func hangUp(c net.Conn) bool {
	half, ok := c.(interface{ CloseWrite() error })
	return ok && half.CloseWrite() == nil
}

// drain ends the wire when all that gathered has been written; w.mu is held.
func (w *wire) drain() {
	w.drained = true
	w.ready.Signal()
	w.wakeReader()
}
