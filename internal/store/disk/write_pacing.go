package disk

import (
	"sync/atomic"
	"time"
)

const (
	// From pacedSublevels on, commits slow down until compactions keep up. The rate starts at
	// maxPacedRate bytes per second, and halves with every sublevelsPerHalving further sublevels.
	// Without that, level 0 could reach the 1,000 sublevels at which Pebble stops all writes.
	pacedSublevels      = 20
	sublevelsPerHalving = 4
	maxPacedRate        = 64 << 20
	minPacedRate        = 1 << 20
	maxPacingDelay      = 250 * time.Millisecond // Of one commit, whatever its size
)

// compactionBacklog describes how far compactions are behind. reclaimer.samplePebble updates debt and sublevels from
// Pebble's metrics, with each space sample. Only sublevels controls the pacing. Engine.Stats reports all four fields.
type compactionBacklog struct {
	debt      atomic.Int64 // Bytes that compactions must rewrite to catch up
	sublevels atomic.Int64 // Of level 0
	stalls    atomic.Int64 // Times that Pebble has stopped all writes
	delayed   atomic.Int64 // Total sleep of paceCommit, in nanoseconds
}

// pacingDelay returns the pause before a commit of the given size.
func pacingDelay(sublevels int64, bytes int) time.Duration {
	if sublevels < pacedSublevels {
		return 0
	}
	rate := max(int64(maxPacedRate)>>((sublevels-pacedSublevels)/sublevelsPerHalving), minPacedRate)
	return min(time.Duration(bytes)*time.Second/time.Duration(rate), maxPacingDelay)
}

// paceCommit delays a commit. Admission control sees the latency, and admits fewer writes.
func (b *compactionBacklog) paceCommit(bytes int) {
	if delay := pacingDelay(b.sublevels.Load(), bytes); delay > 0 {
		b.delayed.Add(int64(delay))
		time.Sleep(delay)
	}
}
