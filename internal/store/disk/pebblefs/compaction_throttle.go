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
	throttle dutyCycle
}

func (t *throttledFile) Write(p []byte) (int, error) {
	n, err := t.guardFile.Write(p)
	if t.g.Unthrottled.Load() {
		t.throttle = dutyCycle{}
	} else {
		t.throttle.pauseAfterWork()
	}
	return n, err
}

const (
	minThrottleSleep = time.Millisecond // Timer resolution
	// maxWorkInterval is the most time between two steps that counts as work. Any more was spent
	// waiting.
	maxWorkInterval = 10 * time.Millisecond
)

// dutyCycle makes a goroutine sleep as long as it works.
type dutyCycle struct {
	workStart time.Time     // End of the previous step; zero before the first
	sleepDebt time.Duration // Work since the last sleep
}

// pauseAfterWork must be called after each step of the work. The first call starts the clock.
func (d *dutyCycle) pauseAfterWork() {
	now := time.Now()
	if !d.workStart.IsZero() {
		d.sleepDebt += min(now.Sub(d.workStart), maxWorkInterval)
	}
	if d.sleepDebt >= minThrottleSleep {
		time.Sleep(d.sleepDebt)
		d.sleepDebt, now = 0, time.Now()
	}
	d.workStart = now
}

// flushPacer spreads the writes of a flush to its blob file over the time in which the next memtable
// fills. Such a flush writes too little to its SSTable for throttledFile to slow it.
type flushPacer struct {
	g        *Guard
	walStart int64 // WALSet.written when the flush began
	flushed  int64 // Bytes written to the blob file
}

// maxFlushPauses limits the pauses after one write, so that a flush also ends in an idle store.
const maxFlushPauses = 3

func (g *Guard) newFlushPacer() *flushPacer {
	return &flushPacer{g: g, walStart: g.WALs.written.Load()}
}

// pauseAfterWrite sleeps while the flush has written a third more than the WAL.
func (p *flushPacer) pauseAfterWrite(n int) {
	p.flushed += int64(n)
	for range maxFlushPauses {
		logged := p.g.WALs.written.Load() - p.walStart
		if p.flushed <= logged+logged/3 || p.g.Unthrottled.Load() {
			return
		}
		time.Sleep(minThrottleSleep)
	}
}

// IsBackgroundBehind reports whether flushes or compactions have a backlog: a memtable is queued
// behind the one being flushed, or L0 sublevels have piled up.
func IsBackgroundBehind(m *pebble.Metrics) bool {
	const maxSublevels = 4
	return m.MemTable.Count > 2 || m.Levels[0].Sublevels > maxSublevels
}
