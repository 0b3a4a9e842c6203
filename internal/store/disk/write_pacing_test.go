package disk

import (
	"testing"
	"testing/synctest"
	"time"
)

// A writer offers 200 MiB per second. Each flush of 32 MiB adds a sublevel.
func TestPacingBoundsLevel0(t *testing.T) {
	const commit, flush, offered = 256 << 10, 32 << 20, 200 << 20
	for _, compactionRate := range []float64{2 << 20, 30 << 20, 400 << 20} {
		synctest.Test(t, func(t *testing.T) {
			var b compactionBacklog
			start := time.Now()
			for written := 0.0; written < 200*flush; written += commit {
				time.Sleep(time.Second * commit / offered)
				b.sublevels.Store(int64(max(written-compactionRate*time.Since(start).Seconds(), 0) / flush))
				b.paceCommit(commit)
			}
			if depth, delay := b.sublevels.Load(), b.delayed.Load(); depth > 2*pacedSublevels || (delay > 0) != (compactionRate < offered) {
				t.Errorf("compactions at %.0f B/s: %d sublevels after delays of %v", compactionRate, depth, time.Duration(delay))
			}
		})
	}
}
