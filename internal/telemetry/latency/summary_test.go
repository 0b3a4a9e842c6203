package latency

import (
	"testing"
	"testing/synctest"
	"time"
)

// Recent reports reads and writes separately, and drops batches after a few seconds.
func TestRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Recorder
		runBatch := func(mayWrite bool, latency time.Duration) {
			b := r.Start(mayWrite)
			time.Sleep(latency)
			r.End(b)
		}
		near := func(got, want time.Duration) bool { return got > want*7/8 && got < want*9/8 }
		for range 200 {
			runBatch(false, time.Millisecond)
		}
		runBatch(true, 20*time.Millisecond)
		for range 2 { // one call does not affect the next
			read, write := r.Recent()
			if read.Batches != 200 || !near(read.P99, time.Millisecond) || write.Batches != 1 || !near(write.P99, 20*time.Millisecond) {
				t.Errorf("reads %+v, writes %+v", read, write)
			}
		}
		time.Sleep(snapshotInterval)
		runBatch(false, 3*time.Millisecond)
		if read, write := r.Recent(); read.Batches != 1 || !near(read.P99, 3*time.Millisecond) || write != (Summary{}) {
			t.Errorf("later: reads %+v, writes %+v", read, write)
		}
	})
}
