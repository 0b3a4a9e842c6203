package pebblefs

import (
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Flushes and compactions are CPU-bound for tenths of a second, and start at the same time on all
// replicas, so they would delay every step of a request. They therefore sleep as long as they work,
// unless Guard.Unthrottled is set. The store sets it, for example, when background work is behind or the disk
// is full. This file has the places where they can be made to sleep.

// ThrottleTables returns a policy that builds the same filters as p, and that throttles the writer of
// each SSTable. The filter is the place to sleep, because Pebble passes every key to it. Writes to the SSTable's
// file are too rare for that, because blob files and compression keep most bytes out of the file.
func (g *Guard) ThrottleTables(p pebble.FilterPolicy) pebble.FilterPolicy {
	return throttledPolicy{FilterPolicy: p, g: g}
}

type throttledPolicy struct {
	pebble.FilterPolicy
	g *Guard
}

func (p throttledPolicy) NewWriter(t pebble.FilterType) pebble.FilterWriter {
	return &throttledFilter{FilterWriter: p.FilterPolicy.NewWriter(t), g: p.g}
}

// keysPerStep spreads the cost of reading the clock over several keys.
const keysPerStep = 8

type throttledFilter struct {
	pebble.FilterWriter
	g        *Guard
	keys     int
	throttle dutyCycle
}

func (t *throttledFilter) AddKey(key []byte) {
	t.FilterWriter.AddKey(key)
	t.keys++
	if t.keys%keysPerStep == 0 {
		t.g.throttleStep(&t.throttle)
	}
}

// throttledFile is a blob file that Pebble rewrites. No SSTable is written with it.
type throttledFile struct {
	guardFile
	throttle dutyCycle
}

func (t *throttledFile) Write(p []byte) (int, error) {
	n, err := t.guardFile.Write(p)
	t.g.throttleStep(&t.throttle)
	return n, err
}

// throttleStep ends one step of background work.
func (g *Guard) throttleStep(d *dutyCycle) {
	if g.Unthrottled.Load() {
		*d = dutyCycle{}
		return
	}
	d.pauseAfterWork()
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
		runtime.Gosched() // A timer's goroutine skips the run queue, in which requests wait
		d.sleepDebt, now = 0, time.Now()
	}
	d.workStart = now
}

// flushPacer spreads the writes of a flush to its blob file over the time in which the next memtable
// fills. Such a flush waits for the disk more than for the CPU.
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
//
// The number of memtables does not show that. After a start they double in size, and Pebble flushes
// the small ones together.
func IsBackgroundBehind(m *pebble.Metrics, memTableSize uint64) bool {
	const maxSublevels = 4
	return m.MemTable.Size > 2*memTableSize || m.Levels[0].Sublevels > maxSublevels
}
