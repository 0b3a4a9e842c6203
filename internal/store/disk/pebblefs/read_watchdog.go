package pebblefs

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A stalled disk read blocks its caller and cannot be canceled. A watchdog detects it and fails the
// store, so that all other operations return an error.
const (
	// SlowDiskThreshold is the duration from which a write is reported as slow.
	// It equals the threshold of Pebble's default disk health checks.
	SlowDiskThreshold = 5 * time.Second
	// ReadStallTimeout is twice the threshold for a slow write, so that a disk that is merely
	// overloaded does not stop the store.
	ReadStallTimeout = 2 * SlowDiskThreshold
	// StallCheckInterval is the time between two calls of CheckStalledReads.
	// Stalls are timed by counting checks, so it must be a small fraction of ReadStallTimeout.
	StallCheckInterval = time.Second
	_                  = uint64(ReadStallTimeout - 5*StallCheckInterval)
)

// readSlots is the number of reads that can be tracked at once. Further reads are untracked, but a
// stalled disk also blocks tracked ones.
const readSlots = 64

// readTracker records the file reads in progress, each under a unique ID.
type readTracker struct {
	lastID atomic.Uint64
	slots  [readSlots]atomic.Uint64 // Read ID, or 0 if free
}

// startRead registers a read and returns the slot to pass to finishRead, or -1 if none of the eight slots that it tries
// is free.
func (r *readTracker) startRead() (slot int) {
	n := r.lastID.Add(1)
	for i := range uint64(8) {
		slot = int((n + i) % readSlots)
		if r.slots[slot].CompareAndSwap(0, n) {
			return slot
		}
	}
	return -1
}

func (r *readTracker) finishRead(slot int) {
	if slot >= 0 {
		r.slots[slot].Store(0)
	}
}

// readAges remembers when the read in each slot was first seen. The reads themselves then need no clock.
type readAges [readSlots]struct {
	id        uint64
	firstSeen time.Time
}

// findOldest returns the age of the oldest running read, counted from the first call that saw it.
func (a *readAges) findOldest(r *readTracker, now time.Time) (age time.Duration) {
	for i := range a {
		seen := &a[i]
		if id := r.slots[i].Load(); id == 0 || id != seen.id {
			seen.id, seen.firstSeen = id, now
		}
		age = max(age, now.Sub(seen.firstSeen))
	}
	return age
}

// CheckStalledReads reports whether a read has been in progress for ReadStallTimeout. One goroutine must call it
// every StallCheckInterval. Only these calls advance its clock, so that a paused process is not mistaken for a
// stalled disk.
func (g *Guard) CheckStalledReads() bool {
	g.checkTime = g.checkTime.Add(StallCheckInterval)
	return g.checkedAges.findOldest(&g.reads, g.checkTime) >= ReadStallTimeout
}

// SampleReadAge returns the age of the oldest running read, counted from the first call that saw it. Only one
// goroutine may call it.
func (g *Guard) SampleReadAge() time.Duration { return g.sampledAges.findOldest(&g.reads, time.Now()) }

// Open implements vfs.FS.
func (g *Guard) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	defer g.reads.finishRead(g.reads.startRead())
	f, err := g.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(name, ".sst") {
		return &tableReader{trackedFile{f, &g.reads}, name, tableWarmup{enabled: &g.WarmTables}}, nil
	}
	return &trackedFile{f, &g.reads}, nil
}

// trackedFile is a file whose reads are registered with a readTracker.
type trackedFile struct {
	vfs.File
	reads *readTracker
}

func (f *trackedFile) Read(p []byte) (int, error) {
	defer f.reads.finishRead(f.reads.startRead())
	return f.File.Read(p)
}

func (f *trackedFile) ReadAt(p []byte, off int64) (int, error) {
	defer f.reads.finishRead(f.reads.startRead())
	return f.File.ReadAt(p, off)
}
