package latency

import (
	"sync"
	"time"
)

// A Recorder counts client batches by latency since its start (recorder.go). This file subtracts two copies
// of those counts to get the number of batches and the p99 latency of a period.

// Summary describes the latency of one kind of batch.
type Summary struct {
	Batches int
	P99     time.Duration // the maximum, if there are fewer than 100 batches
}

// Cursor is a position in a Recorder. The zero value is its start.
type Cursor [BatchKinds]Distribution

func (r *Recorder) cursor() Cursor {
	return Cursor{Reads: r.Snapshot(Reads), Writes: r.Snapshot(Writes)}
}

func summarize(from, to *Cursor) (read, write Summary) {
	var out [BatchKinds]Summary
	for k := range BatchKinds {
		delta := to[k].Since(&from[k])
		if n := delta.Count(); n > 0 {
			out[k] = Summary{n, delta.P99()}
		}
	}
	return out[Reads], out[Writes]
}

// Since returns the latency since the cursor, and advances the cursor to the present.
func (r *Recorder) Since(cursor *Cursor) (read, write Summary) {
	from := *cursor
	*cursor = r.cursor()
	return summarize(&from, cursor)
}

// window holds the positions that Recent measures from.
type window struct {
	mu           sync.Mutex // guards the fields below
	older, newer Cursor     // Recent measures from older; newer replaces it after snapshotInterval
	newerAt      time.Time  // when newer was taken
}

// snapshotInterval is the shortest period that Recent covers when it is called regularly.
const snapshotInterval = 5 * time.Second

// Recent returns the latency over one to two snapshot intervals. If it is called less often, it
// covers the time since the previous call.
func (r *Recorder) Recent() (read, write Summary) {
	now, cursor := time.Now(), r.cursor()
	w := &r.recent
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.newerAt) >= snapshotInterval {
		w.older, w.newer = w.newer, cursor
		w.newerAt = now
	}
	return summarize(&w.older, &cursor)
}
