package disk

import (
	"sync"
	"time"
)

// The node uses DiskLatency to detect that its disk is slow or hangs. See
// docs/decisions/failure-detection.md#slow-nodes.

const (
	// minWriteRate is the rate in bytes per second that a healthy disk exceeds. The time that a large
	// batch takes at this rate is not latency.
	minWriteRate = 16 << 20
	// minTestWriteInterval is how long after a commit MeasureDisk does nothing. A recent commit has already measured
	// the disk.
	minTestWriteInterval = 40 * time.Millisecond
	// The disk limits the store after minSlowCommits slow commits in a row. A lack of CPU time delays only some.
	slowCommit     = 10 * time.Millisecond
	minSlowCommits = 16
)

// commitTimer measures the committer's writes. Its lock is never held during I/O.
type commitTimer struct {
	mu sync.Mutex
	// dueAt is when the running commit would end at minWriteRate. Only the time after that is latency.
	// It is zero if no commit runs.
	dueAt       time.Time
	finishedAt  time.Time
	latency     time.Duration // Of the last commit
	slowCommits int           // Consecutive commits of slowCommit or longer
}

func (t *commitTimer) start(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dueAt = time.Now().Add(time.Duration(bytes) * (time.Second / minWriteRate))
}

func (t *commitTimer) finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.finishedAt = time.Now()
	t.latency = max(t.finishedAt.Sub(t.dueAt), 0)
	t.dueAt = time.Time{}
	if t.latency >= slowCommit {
		t.slowCommits++
	} else {
		t.slowCommits = 0
	}
}

func (t *commitTimer) isSteadilySlow() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.slowCommits >= minSlowCommits
}

// read returns the latency of the running or the last commit, and whether that is recent.
func (t *commitTimer) read() (latency time.Duration, isRecent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.dueAt.IsZero() {
		return max(t.latency, time.Since(t.dueAt)), true
	}
	return t.latency, time.Since(t.finishedAt) < minTestWriteInterval
}

// DiskLatency implements store.DiskMeter. It returns the commit latency or the age of the oldest running read,
// whichever is greater.
func (e *Engine) DiskLatency() time.Duration {
	latency, _ := e.commits.timer.read()
	return max(latency, e.db.guard.SampleReadAge())
}

// MeasureDisk implements store.DiskMeter. Unless a recent commit has measured the latency, it commits a test write.
// That write stores the current record counts again, so it changes no data.
func (e *Engine) MeasureDisk() {
	c := e.commits
	latency, isRecent := c.timer.read()
	if isRecent {
		return
	}
	// A test write uses space, so a full disk gets one only if it was slow.
	if e.space.full.Load() && latency < minTestWriteInterval/2 {
		return
	}
	// A failed write stops the store, which reports the error.
	_ = c.runExclusive(func() error {
		c.batch.Reset()
		c.putCounts(c.batch)
		return c.commitBatch(c.batch)
	})
}
