package throttle

import (
	"testing"
	"testing/synctest"
	"time"
)

// RecentLatency reports reads and writes separately, and drops batches after a few seconds.
func TestRecentLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Pacer{}
		runBatch := func(mayWrite bool, latency time.Duration) {
			b := p.Latencies.Start(mayWrite)
			time.Sleep(latency)
			p.Latencies.End(b)
		}
		near := func(got, want time.Duration) bool { return got > want*7/8 && got < want*9/8 }
		for range 200 {
			runBatch(false, time.Millisecond)
		}
		runBatch(true, 20*time.Millisecond)
		for range 2 { // one call does not affect the next
			read, write := p.RecentLatency()
			if read.Batches != 200 || !near(read.P99, time.Millisecond) || write.Batches != 1 || !near(write.P99, 20*time.Millisecond) {
				t.Errorf("reads %+v, writes %+v", read, write)
			}
		}
		time.Sleep(snapshotInterval)
		runBatch(false, 3*time.Millisecond)
		if read, write := p.RecentLatency(); read.Batches != 1 || !near(read.P99, 3*time.Millisecond) || write != (LatencyStats{}) {
			t.Errorf("later: reads %+v, writes %+v", read, write)
		}
	})
}
