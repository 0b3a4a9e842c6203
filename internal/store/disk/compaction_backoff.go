package disk

import (
	"maps"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/base/wait"
	"unkai/internal/store/disk/pebblefs"
)

// compactionBackoff adds exponential backoff to compactions that hit a corrupt block. Pebble
// retries them immediately and forever. It reports the failure under a lock that flushes and
// snapshots need, so that callback must not sleep.
//
// Instead, compactionBackoff records the input SSTables and delays their next compaction where no
// lock is held: when it creates its first output, or, if it fails earlier, when it queries the disk
// usage.
type compactionBackoff struct {
	done <-chan struct{} // Closed to end all waits

	mu           sync.Mutex          // Guards the fields below
	delay        time.Duration       // Doubles after each failure
	notBefore    time.Time           // Earliest time of the next retry
	failedTables map[uint64]struct{} // Inputs of failed compactions
	retryJobs    map[int]bool        // Running compactions of those inputs; true once delayed
}

const (
	// maxCompactionBackoff is the longest wait before a retry. The corrupt block may become readable again, so
	// the retries must not stop.
	maxCompactionBackoff = 5 * time.Second
	// backoffResetAfter is the time without a retry after which the failures are discarded.
	// It is well above maxCompactionBackoff, so that the wait for a retry never resets the backoff.
	backoffResetAfter = time.Minute
	_                 = uint64(backoffResetAfter - 2*maxCompactionBackoff)
	// maxFailedTables limits the memory of failedTables, which is emptied beyond this size.
	maxFailedTables = 8 << 10
)

// onCompactionBegin notes whether a compaction retries a failed one.
func (b *compactionBackoff) onCompactionBegin(c pebble.CompactionInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failedTables) == 0 {
		return
	}
	if time.Since(b.notBefore) > backoffResetAfter {
		b.reset()
	}
	for t := range inputTables(c) {
		if _, ok := b.failedTables[t]; ok {
			if b.retryJobs == nil {
				b.retryJobs = map[int]bool{}
			}
			b.retryJobs[c.JobID] = false
			return
		}
	}
}

// onTableCreated delays a retried compaction before it writes an SSTable. Pebble holds no lock
// here.
func (b *compactionBackoff) onTableCreated(id int) {
	b.mu.Lock()
	waited, isRetry := b.retryJobs[id]
	b.unlockAndWait(id, isRetry && !waited)
}

// onDiskUsage delays a retried compaction that failed before it wrote anything. Pebble queries the
// disk usage, without a lock, after each compaction and occasionally elsewhere. Such a compaction
// is very short, so a query made while it runs is attributed to it.
func (b *compactionBackoff) onDiskUsage() {
	b.mu.Lock()
	for id, waited := range b.retryJobs {
		if !waited {
			b.unlockAndWait(id, true)
			return
		}
	}
	b.mu.Unlock()
}

// unlockAndWait releases b.mu. If shouldWait is set, it then blocks until the retry is due.
func (b *compactionBackoff) unlockAndWait(id int, shouldWait bool) {
	if shouldWait {
		b.retryJobs[id] = true
	}
	remaining := time.Until(b.notBefore)
	b.mu.Unlock()
	if shouldWait && remaining > 0 {
		wait.Receive(b.done, remaining)
	}
}

// onCompactionEnd lengthens the delay after a corrupt block, and resets it after a successful retry.
func (b *compactionBackoff) onCompactionEnd(c pebble.CompactionInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, isRetry := b.retryJobs[c.JobID]
	delete(b.retryJobs, c.JobID)
	switch {
	case c.Err == nil && isRetry:
		b.reset() // The corrupt block is readable again or was removed
	case c.Err != nil && pebblefs.IsCorruption(c.Err):
		b.delay = min(max(2*b.delay, backgroundRetryDelay), maxCompactionBackoff)
		b.notBefore = time.Now().Add(b.delay)
		if b.failedTables == nil || len(b.failedTables) > maxFailedTables {
			b.failedTables = map[uint64]struct{}{}
		}
		maps.Copy(b.failedTables, inputTables(c))
	}
}

func (b *compactionBackoff) reset() { b.delay, b.failedTables = 0, nil }

func inputTables(c pebble.CompactionInfo) map[uint64]struct{} {
	out := map[uint64]struct{}{}
	for _, l := range c.Input {
		for _, t := range l.Tables {
			out[uint64(t.FileNum)] = struct{}{}
		}
	}
	return out
}
