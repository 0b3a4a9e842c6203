package disk

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCommitDelayWaitsForPreviousWriters(t *testing.T) {
	for _, c := range []struct {
		name       string
		lastWrites int           // Writes in the previous group, each of weight 100
		took       time.Duration // Duration of the previous commit
		ago        time.Duration // Time since the previous commit
		initial    int64         // Pending bytes at the start
		arrivals   []int64       // Pending bytes after each 100 µs
		want       time.Duration
	}{
		{"all writers pending", 8, time.Millisecond, 0, 800, nil, 0},
		{"nearly all writers pending", 8, time.Millisecond, 0, 700, nil, 0},
		{"writers arrive", 8, time.Millisecond, 0, 100, []int64{300, 600, 700}, 300 * time.Microsecond},
		{"some writers never arrive", 8, 400 * time.Microsecond, 0, 100, []int64{300, 600}, 400 * time.Microsecond},
		{"the disk is slow", 8, time.Second, 0, 100, nil, maxCommitDelay},
		{"previous commit is old", 8, time.Second, time.Minute, 100, nil, 0},
		{"few", minWritesForDelay - 1, time.Millisecond, 0, 0, nil, 0},
		{"none", 0, 0, 0, 0, nil, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				delay := newCommitDelay()
				delay.lastWrites, delay.lastWeight, delay.lastDuration = c.lastWrites, int64(c.lastWrites)*100, c.took
				var pendingBytes atomic.Int64
				for range 2 { // A leftover signal from the first wait must not end the second
					pendingBytes.Store(c.initial)
					go func() {
						for _, n := range c.arrivals {
							time.Sleep(100 * time.Microsecond)
							pendingBytes.Store(n)
							delay.onWrite(n)
							delay.onWrite(n)
						}
					}()
					delay.lastCommit = time.Now().Add(-c.ago)
					start := time.Now()
					delay.awaitWriters(&pendingBytes)
					if took := time.Since(start); took != c.want {
						t.Fatalf("waited %v, want %v", took, c.want)
					}
					synctest.Wait()
				}
			})
		})
	}
}
