package bench

import (
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

const (
	// maxLatency is the upper bound of the histograms. A longer latency is recorded as this one.
	maxLatency = 10 * time.Minute
	// maxErrorTexts limits the distinct error messages per worker. Further ones are counted as
	// otherErrors.
	maxErrorTexts = 100
	otherErrors   = "(other errors)"
)

// newHistogram returns a histogram of nanoseconds with three significant digits.
func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(time.Microsecond), int64(maxLatency), 3)
}

// workerStats holds one worker's counters. Other goroutines may read only published while the
// worker runs.
// Requests during the preload and the warm-up are not measured. wrong counts the hits with a value that was
// never stored under the key.
type workerStats struct {
	latency [numOpKinds]*hdrhistogram.Histogram // Successful measured requests
	errors  map[string]int64                    // Count per message, measured or not

	done, misses, wrong, failed int64 // done and misses count only measured requests
	latencySum                  int64 // Total latency of done, in nanoseconds
	responses                   int64 // replies of all kinds, measured or not
	connsLost                   int64
	lastFinishedAt              int64 // When the last measured request succeeded or failed

	published struct {
		done, misses, wrong, failed, latencySum atomic.Int64
		_                                       [24]byte // Padding against false sharing
	}
}

func newWorkerStats() *workerStats {
	s := &workerStats{errors: map[string]int64{}}
	for k := range s.latency {
		s.latency[k] = newHistogram()
	}
	return s
}

func (s *workerStats) recordSuccess(k opKind, latency int64) {
	latency = min(max(latency, 0), int64(maxLatency))
	// RecordValue fails only for a value that is out of range.
	_ = s.latency[k].RecordValue(latency)
	s.done++
	s.latencySum += latency
}

func (s *workerStats) recordErrors(text []byte, n int64) {
	s.failed += n
	if _, known := s.errors[string(text)]; known || len(s.errors) < maxErrorTexts {
		s.errors[string(text)] += n
		return
	}
	s.errors[otherErrors] += n
}

func (s *workerStats) publishCounters() {
	s.published.done.Store(s.done)
	s.published.misses.Store(s.misses)
	s.published.wrong.Store(s.wrong)
	s.published.failed.Store(s.failed)
	s.published.latencySum.Store(s.latencySum)
}
