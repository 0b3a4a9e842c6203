package bench

import (
	"math"
	"sync/atomic"
	"time"
)

// drainTimeout is how long an interrupted run waits for outstanding replies.
// It is short, so that a stalled server cannot delay the partial report for long.
const drainTimeout = time.Second

// schedule decides when one phase sends requests and which of them are measured. Times are
// nanoseconds on the runner's clock. All workers share one schedule.
type schedule struct {
	start        int64
	measureFrom  int64 // End of the warm-up
	end          int64 // A closed loop stops sending at this time; 0 for no limit
	sendDeadline int64 // An open loop abandons unsent requests at this time; 0 for no limit
	preload      bool

	// In an open loop, request n is due at start + n/rate.
	rate                 float64
	firstMeasured, limit int64 // Requests in [firstMeasured, limit) are measured

	// interruptedAt is 0 unless the run was interrupted.
	interruptedAt atomic.Int64
}

func (s *schedule) isOpenLoop() bool { return s.rate > 0 }

// dueTime returns when request n of an open loop should be sent.
func (s *schedule) dueTime(n int64) int64 { return s.start + int64(float64(n)*(1e9/s.rate)) }

// isMeasured reports whether a closed-loop request sent at now is measured.
func (s *schedule) isMeasured(now int64) bool { return !s.preload && now >= s.measureFrom }

// hasEnded reports whether sessions must stop sending.
func (s *schedule) hasEnded(now int64) bool {
	if s.interruptedAt.Load() != 0 {
		return true
	}
	if s.isOpenLoop() {
		return s.sendDeadline > 0 && now >= s.sendDeadline
	}
	return s.end > 0 && now >= s.end
}

// isDrainExpired reports whether an interrupted run should stop waiting for replies.
func (s *schedule) isDrainExpired(now int64) bool {
	at := s.interruptedAt.Load()
	return at != 0 && now >= at+int64(drainTimeout)
}

func newSchedule(l *Workload, now int64) *schedule {
	s := &schedule{start: now, measureFrom: now + int64(l.WarmUp), rate: l.Rate}
	if l.Duration > 0 {
		s.end = s.measureFrom + int64(l.Duration)
	}
	if s.isOpenLoop() {
		s.firstMeasured = int64(math.Ceil(l.WarmUp.Seconds() * l.Rate))
		s.limit = math.MaxInt64
		if l.Operations > 0 {
			s.limit = s.firstMeasured + l.Operations
		}
		if l.Duration > 0 {
			s.limit = min(s.limit, int64(math.Ceil((l.WarmUp+l.Duration).Seconds()*l.Rate)))
		}
		s.sendDeadline = s.dueTime(s.limit) + int64(l.Timeout)
	}
	return s
}
