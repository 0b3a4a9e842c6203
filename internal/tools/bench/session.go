package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

const (
	// The preload pipelines up to preloadDepth sets to save round trips. preloadBytes lowers that depth for large
	// values, which bounds the buffer of each session.
	preloadDepth = 64
	preloadBytes = 256 << 10
	// preloadDepthTLS is small because memcached 1.6.18 overlooks TLS input beyond its first read.
	preloadDepthTLS = 8
)

var errNoReply = errors.New("timed out waiting for a reply")

type request struct {
	id       uint64
	due      int64 // Scheduled send time; in a closed loop, the actual one
	kind     opKind
	measured bool
}

// session is the protocol state of one connection. It builds bursts and parses replies, and a driver does the I/O.
// A session is either idle or waiting for the replies to one burst.
//
// In an open loop, the run's requests are numbered, and the sessions take them in turn.
type session struct {
	number    int // The index among all connections of the run
	workload  *Workload
	worker    *worker
	generator *generator
	replyParser

	out          []byte // The encoded burst
	burst        []request
	replied      int   // Number of requests in burst that have a reply
	lastActivity int64 // Time of the last send or receive

	nextArrival             int64  // Number of the next open-loop request
	preloadNext, preloadEnd uint64 // The key IDs that this session has yet to preload
	disconnected            bool   // The connection is lost, and no redial has replaced it
	gotReply                bool   // The current connection has delivered a reply
}

func newSession(l *Workload, number int, r *requestEncoder, z *zipf, w *worker) *session {
	return &session{
		number:         number,
		workload:       l,
		worker:         w,
		generator:      newGenerator(l, z, number),
		requestEncoder: r, verify: l.Verify,
	}
}

func (s *session) startPhase() {
	n, conns := uint64(s.number), uint64(s.workload.Connections)
	keys := uint64(s.workload.Keys)
	s.preloadNext, s.preloadEnd = n*keys/conns, (n+1)*keys/conns
	s.nextArrival = int64(n)
	s.resetBurst()
}

func (s *session) resetBurst() {
	s.out = s.out[:0]
	s.burst = s.burst[:0]
	s.replied = 0
}

func (s *session) isIdle() bool { return s.replied == len(s.burst) }

// buildBurst encodes the next burst into out. It returns false if there is nothing to send now.
func (s *session) buildBurst(now int64) bool {
	sched := s.worker.schedule
	s.resetBurst()
	if s.disconnected || sched.hasEnded(now) {
		return false
	}
	switch {
	case sched.preload:
		depth := min(preloadDepth, max(1, preloadBytes/max(1, s.workload.MaxValueLen)))
		if s.workload.TLS != nil {
			depth = min(depth, preloadDepthTLS)
		}
		for ; len(s.burst) < depth && s.preloadNext < s.preloadEnd; s.preloadNext++ {
			s.addRequest(opSet, s.preloadNext, now, false /* measured */)
		}
	case sched.isOpenLoop():
		for ; len(s.burst) < s.workload.Pipeline && s.nextArrival < sched.limit; s.nextArrival += int64(s.workload.Connections) {
			due := sched.dueTime(s.nextArrival)
			if due > now {
				break
			}
			s.addRequest(s.generator.nextKind(), s.generator.nextKey(), due, s.nextArrival >= sched.firstMeasured)
		}
	default:
		measured := sched.isMeasured(now)
		n := s.workload.Pipeline
		if measured {
			n = s.worker.takeQuota(n)
		}
		for range n {
			s.addRequest(s.generator.nextKind(), s.generator.nextKey(), now, measured)
		}
	}
	s.lastActivity = now
	return len(s.burst) > 0
}

func (s *session) addRequest(k opKind, id uint64, due int64, measured bool) {
	if k == opSet {
		if s.workload.written != nil {
			s.workload.written.add(id)
		}
		s.out = s.appendSet(s.out, id, s.generator.nextSize())
	} else {
		s.out = s.appendGet(s.out, id)
	}
	s.burst = append(s.burst, request{id: id, due: due, kind: k, measured: measured})
}

// handleReplies parses bytes from the server and counts the completed replies. After an error, the
// connection is unusable and the caller must call recordDisconnect.
func (s *session) handleReplies(b []byte, now int64) error {
	s.lastActivity = now
	stats := s.worker.stats
	for len(b) > 0 {
		if s.isIdle() {
			return fmt.Errorf("the server sent %d unexpected bytes", len(b))
		}
		req := &s.burst[s.replied]
		o, rest, err := s.parseReply(req.kind, req.id, b)
		if err != nil {
			return err
		}
		if o == replyIncomplete {
			break
		}
		b = rest
		s.gotReply = true
		s.replied++
		stats.responses++
		if req.measured {
			stats.lastFinishedAt = max(stats.lastFinishedAt, now)
		}
		switch {
		case o == replyError:
			stats.recordErrors(s.errorLine, 1)
		case o == replyWrongValue:
			stats.wrong++
		case req.measured:
			stats.recordSuccess(req.kind, now-req.due)
			if o == replyMiss {
				stats.misses++
			}
		}
	}
	if s.workload.OnProgress != nil {
		stats.publishCounters()
	}
	return nil
}

// hasTimedOut reports whether the session has waited for reply data for longer than Timeout.
func (s *session) hasTimedOut(now int64) bool {
	return !s.isIdle() && now-s.lastActivity > int64(s.workload.Timeout)
}

// recordDisconnect counts a lost connection. Each request without a reply counts as an error.
func (s *session) recordDisconnect(err error) {
	if s.disconnected {
		return
	}
	s.disconnected = true
	stats := s.worker.stats
	stats.connsLost++
	if !s.isIdle() && s.burst[len(s.burst)-1].measured {
		stats.lastFinishedAt = s.worker.clock()
	}
	stats.recordErrors([]byte("connection lost: "+err.Error()), max(1, int64(len(s.burst)-s.replied)))
	s.replied = len(s.burst)
	stats.publishCounters()
}

// defaultRedialTimeout is short because a redial blocks the worker's other sessions.
const defaultRedialTimeout = 250 * time.Millisecond

// redial replaces a connection that the server closed, as it does when a read fails. It returns nil
// after other errors, if the connection never delivered a reply, or if a redial of the endpoint has
// failed.
func (s *session) redial(err error) net.Conn {
	closedByServer := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	endpoint := s.workload.Endpoints[s.number%len(s.workload.Endpoints)]
	if !closedByServer || !s.gotReply || s.worker.unreachable[endpoint] {
		return nil
	}
	timeout := cmp.Or(s.workload.redialTimeout, defaultRedialTimeout)
	c, err := s.workload.dial(context.Background(), endpoint, timeout)
	if err != nil {
		if s.worker.unreachable == nil {
			s.worker.unreachable = map[string]bool{}
		}
		s.worker.unreachable[endpoint] = true
		return nil
	}
	return c
}

func (s *session) resetConnState() {
	s.disconnected, s.gotReply = false, false
	s.replyParser = replyParser{requestEncoder: s.requestEncoder, verify: s.verify}
}

// countUnsent returns the number of measured open-loop requests that were due before until but
// never sent.
func (s *session) countUnsent(until int64) int64 {
	sched, stride := s.worker.schedule, int64(s.workload.Connections)
	// This session sends every stride-th request.
	from, to := s.nextArrival, sched.limit
	if from < sched.firstMeasured {
		from += (sched.firstMeasured - from + stride - 1) / stride * stride
	}
	if until < sched.dueTime(to) {
		to = int64(float64(max(0, until-sched.start)) / 1e9 * sched.rate)
	}
	return max(0, (to-from+stride-1)/stride)
}

// worker is a set of sessions with shared statistics. Only one goroutine uses it at a time.
type worker struct {
	sessions    []*session
	stats       *workerStats
	schedule    *schedule
	quota       int64           // Measured closed-loop requests that are left to send
	unreachable map[string]bool // Endpoints where a redial failed
	clock       func() int64
}

// takeQuota deducts up to n requests from the quota and returns how many it got.
func (w *worker) takeQuota(n int) int {
	n = int(min(int64(n), w.quota))
	w.quota -= int64(n)
	return n
}

// newClock returns a monotonic clock that counts nanoseconds since the call.
func newClock() func() int64 {
	base := time.Now()
	return func() int64 { return int64(time.Since(base)) }
}
