package frontend

import (
	"cmp"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/datapath/admission"
)

// A connection whose client has stalled or left loses its memory and its slot when other clients need them.

const (
	// A client that holds memory is stalled if it sends less than minProgress bytes in stallTime.
	stallTime   = time.Second
	minProgress = 4 << 10
	// silenceTime is how long a stalled client must transfer nothing before it loses its slot. A slow client
	// occupies no more of a slot than an idle one.
	silenceTime = 2 * time.Second
	// slotSamples is how many connections the server examines before it rejects a new one.
	slotSamples = 64
)

// occupant is the part of a connection or session that eviction needs.
type occupant struct {
	admission admission.Client
	stall     stallClock
	address   func() string
	onEvict   func() // Ends its I/O without blocking
	isEvicted bool   // Guarded by Server.mu
}

func (o *occupant) isStalled(now time.Duration) bool {
	return !o.isEvicted && o.stall.read(now) >= stallTime
}

func (o *occupant) isSilent(now time.Duration) bool {
	return o.isStalled(now) && now-time.Duration(o.stall.lastTransfer.Load()) >= silenceTime
}

// stallClock measures how long a connection has waited for its client.
type stallClock struct {
	since        atomic.Int64  // On the scale of Server.Uptime, plus 1; 0 unless the connection waits
	lastTransfer atomic.Int64  // On the scale of Server.Uptime; valid while the connection waits
	waited       time.Duration // For input, since the client last made progress
	mark         int64         // The bytes read at that time
}

func (k *stallClock) start(now time.Duration) { k.resume(now, 0) }

func (k *stallClock) resume(now, waited time.Duration) {
	k.lastTransfer.Store(int64(now))
	k.since.Store(int64(now-waited) + 1)
}

func (k *stallClock) stop() { k.since.Store(0) }

func (k *stallClock) isRunning() bool { return k.since.Load() != 0 }

func (k *stallClock) read(now time.Duration) time.Duration {
	if since := k.since.Load(); since != 0 {
		return now - time.Duration(since-1)
	}
	return 0
}

// beginInputWait starts the clock if the connection holds memory. A trickle of input does not reset it.
func (o *occupant) beginInputWait(s *Server, bytesRead int64) {
	k, holdsMemory := &o.stall, o.admission.Memory.Held() > 0
	if !holdsMemory || bytesRead-k.mark >= minProgress {
		k.waited = 0
		k.mark = bytesRead
	}
	if holdsMemory {
		k.resume(s.Uptime(), k.waited)
	} else {
		o.admission.Memory.Rest()
	}
}

func (o *occupant) endInputWait(s *Server) {
	if k := &o.stall; k.isRunning() {
		k.waited = k.read(s.Uptime())
		k.stop()
	}
}

// reclaimMemory closes stalled connections, the largest first, until they hold a quarter of the account.
// A smaller share does not cause the shortage, unless the connection has overdrawn the account.
func (s *Server) reclaimMemory() {
	s.mu.Lock()
	defer s.mu.Unlock()
	type holding struct {
		*occupant
		bytes int64
	}
	var stalled []holding
	now, excess := s.Uptime(), -s.cfg.Memory.Size()/4
	check := func(o *occupant) {
		if bytes := o.admission.Memory.Held(); bytes > 0 && o.isStalled(now) {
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
		switch samples++; {
		case samples > slotSamples:
			return false
		case c.isSilent(s.Uptime()):
			s.evict(&c.occupant, evictedStalled)
			return true
		case !c.isEvicted && c.hasPeerClosed(c.admission.IsQueued.Load()):
			s.evict(&c.occupant, evictedClosed)
			return true
		}
	}
	return false
}

// evictionCause indexes evictionCauses.
type evictionCause int

const (
	evictedStalled evictionCause = iota
	evictedClosed
	evictedPipeline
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
	c.s.evicted++
	c.s.unauthenticated.remove(c)
	if tcp, ok := c.plainConn().(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // The kernel would otherwise keep the unsent replies
	}
	c.forceClose()
}

func (s *Server) recordEviction(o *occupant, cause evictionCause) {
	s.total.evictions[cause].Add(1)
	if suppressed, ok := s.warnings.Allow(evictionCauses[cause], time.Minute); ok {
		s.cfg.Log.Warn("evicted a client connection", "client", o.address(), "cause", evictionCauses[cause],
			"bytes", o.admission.Memory.Held(), "times", suppressed+1,
			"hint", "check that client: it stopped reading or sending (stalled), gave up early (closed), or sent too much without reading (pipeline)")
	}
}
