package pebblefs

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// throttledFile is an SSTable that a flush or compaction writes. That work is CPU-bound for tenths
// of a second, and starts at the same time on all replicas, so it would delay every step of a
// request. The writer therefore sleeps as long as it works, unless background work is behind.
type throttledFile struct {
	guardFile
	workStart time.Time
	sleepDebt time.Duration
}

const (
	minThrottleSleep = time.Millisecond // Timer resolution
	// maxWorkInterval is the most time between two writes that counts as work. Any more was spent
	// waiting.
	maxWorkInterval = 10 * time.Millisecond
)

func (t *throttledFile) Write(p []byte) (int, error) {
	n, err := t.guardFile.Write(p)
	if t.g.Unthrottled.Load() {
		t.workStart, t.sleepDebt = time.Time{}, 0
		return n, err
	}
	now := time.Now()
	if !t.workStart.IsZero() {
		t.sleepDebt += min(now.Sub(t.workStart), maxWorkInterval)
	}
	if t.sleepDebt >= minThrottleSleep {
		time.Sleep(t.sleepDebt)
		t.sleepDebt, now = 0, time.Now()
	}
	t.workStart = now
	return n, err
}

// IsBackgroundBehind reports whether flushes or compactions have a backlog: a memtable is queued
// behind the one being flushed, or L0 sublevels have piled up.
func IsBackgroundBehind(m *pebble.Metrics) bool {
	const maxSublevels = 4
	return m.MemTable.Count > 2 || m.Levels[0].Sublevels > maxSublevels
}
