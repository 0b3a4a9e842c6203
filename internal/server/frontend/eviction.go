package frontend

import (
	"cmp"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/datapath/admission"
)

// The server evicts a connection whose client has stalled or left. Each "now" in this file is a value of Server.Uptime.
// See docs/decisions/admission.md. One client at a time may exceed (overdraw) the account, and is then its debtor.

const (
	// A client that holds memory is stalled if it sends less than minProgress bytes in stallTime.
	// The rate is far below that of a working link, but a trickle of single bytes does not reach it.
	stallTime   = time.Second
	minProgress = 4 << 10
	// silenceTime is how long a stalled client must transfer nothing before it loses its slot. A slow client
	// occupies no more of a slot than an idle one.
	silenceTime = 2 * time.Second
	// slotSamples is how many connections the server examines before it rejects a new one. Each check is a
	// system call under Server.mu.
	slotSamples = 64
)

// occupant is the part of a connection or session that eviction needs.
type occupant struct {
	admission admission.Client // Holds its memory
	stall     stallClock
	address   func() string // Of its client, for the log
	onEvict   func()        // Ends its I/O without blocking; called under Server.mu
	isEvicted bool          // Guarded by Server.mu
}

func (o *occupant) isStalled(now time.Duration) bool {
	return !o.isEvicted && o.stall.elapsed(now) >= stallTime
}

// isSilent reports whether a stalled client has not even sent or read a trickle.
func (o *occupant) isSilent(now time.Duration) bool {
	return o.isStalled(now) && now-time.Duration(o.stall.lastTransfer.Load()) >= silenceTime
}

// stallClock measures how long a connection has waited for its client. Any goroutine may read the atomic
// fields. Only the connection uses the others.
type stallClock struct {
	since        atomic.Int64  // On the scale of Server.Uptime, plus 1; 0 unless the connection waits
	lastTransfer atomic.Int64  // On the scale of Server.Uptime; valid while the connection waits
	waited       time.Duration // For input, since the client last made progress
	bytesAtReset int64         // The bytes read at that time
}

// start restarts the clock at 0. A connection calls it before a write that can block, and when its client makes
// progress during that write.
func (k *stallClock) start(now time.Duration) { k.resume(now, 0) }

// resume starts the clock at a reading of waited.
func (k *stallClock) resume(now, waited time.Duration) {
	k.lastTransfer.Store(int64(now))
	k.since.Store(int64(now-waited) + 1)
}

func (k *stallClock) stop() { k.since.Store(0) }

func (k *stallClock) isRunning() bool { return k.since.Load() != 0 }

// elapsed returns 0 if the clock is stopped.
func (k *stallClock) elapsed(now time.Duration) time.Duration {
	if since := k.since.Load(); since != 0 {
		return now - time.Duration(since-1)
	}
	return 0
}

// beginInputWait starts the clock if the connection holds memory. A trickle of input does not reset it.
func (o *occupant) beginInputWait(s *Server, bytesRead int64) {
	k := &o.stall
	holdsMemory := o.admission.Memory.Balance() > 0
	if !holdsMemory || bytesRead-k.bytesAtReset >= minProgress {
		k.waited = 0
		k.bytesAtReset = bytesRead
	}
	if holdsMemory {
		k.resume(s.Uptime(), k.waited)
	} else {
		o.admission.Memory.Rest() // Records that the client has no request left
	}
}

// endInputWait stops the clock, and keeps its reading for the next wait.
func (o *occupant) endInputWait(s *Server) {
	if k := &o.stall; k.isRunning() {
		k.waited = k.elapsed(s.Uptime())
		k.stop()
	}
}

// reclaimMemory closes stalled connections, the largest first, until the remaining ones hold at most a quarter of
// the account. A smaller share does not cause the shortage, unless the connection has overdrawn the account.
func (s *Server) reclaimMemory() {
	s.mu.Lock()
	defer s.mu.Unlock()
	type holding struct {
		*occupant
		bytes int64
	}
	var stalled []holding
	now := s.Uptime()
	excess := -s.cfg.Memory.Size() / 4 // What the stalled connections hold beyond a quarter of the account
	check := func(o *occupant) {
		if bytes := o.admission.Memory.Balance(); bytes > 0 && o.isStalled(now) {
			stalled = append(stalled, holding{o, bytes})
			excess += bytes
		}
	}
	for c := range s.conns {
		check(&c.occupant)
	}
	for sess := range s.sessions {
		check(&sess.occupant)
	}
	slices.SortFunc(stalled, func(a, b holding) int { return cmp.Compare(b.bytes, a.bytes) })
	for _, h := range stalled {
		if excess > 0 || h.admission.Memory.IsDebtor() {
			excess -= h.bytes
			s.evict(h.occupant, evictedStalled)
		}
	}
}

// reclaimSlot closes one connection whose client has left or stalled, if it finds one. s.mu must be held.
func (s *Server) reclaimSlot() bool {
	samples := 0
	for c := range s.conns { // From a random start
		samples++
		switch {
		case samples > slotSamples:
			return false
		case c.isSilent(s.Uptime()):
			s.evict(&c.occupant, evictedStalled)
			return true
		case !c.isEvicted && c.hasPeerClosed(c.admission.IsQueued.Load() /* includesHalfClosed */):
			// A half-closed client may still read. It counts as closed only while its batch waits for admission.
			s.evict(&c.occupant, evictedClosed)
			return true
		}
	}
	return false
}

// evictionCause indexes evictionCauses.
type evictionCause int

const (
	evictedStalled  evictionCause = iota // The client stopped reading or sending
	evictedClosed                        // The client left before its reply
	evictedPipeline                      // The client sent too much without reading; see read_ahead.go
)

var evictionCauses = [...]string{"stalled", "closed", "pipeline"}

// evict requires s.mu.
func (s *Server) evict(o *occupant, cause evictionCause) {
	s.recordEviction(o, cause)
	o.isEvicted = true
	o.onEvict()
}

// giveUpSlot closes an evicted connection and frees its slot at once. s.mu must be held.
func (c *Conn) giveUpSlot() {
	c.s.evicted++ // It is still in s.conns, but no longer counts toward MaxConns
	c.leaveLoginQueue()
	if tcp, ok := c.plainConn().(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // The kernel would otherwise keep the unsent replies
	}
	c.forceClose()
}

func (s *Server) recordEviction(o *occupant, cause evictionCause) {
	s.total.evictions[cause].Add(1)
	if suppressed, ok := s.logLimiter.Allow(evictionCauses[cause], time.Minute); ok {
		s.cfg.Log.Warn("evicted a client connection",
			"client", o.address(), "cause", evictionCauses[cause], "bytes", o.admission.Memory.Balance(),
			"times", suppressed+1,
			"hint", "check that client: it stopped reading or sending (stalled), gave up early (closed), or sent too much without reading (pipeline)")
	}
}
