package throttle

import (
	"testing"
	"testing/synctest"
	"time"
)

// What clients waited is told for some seconds, each kind for itself, and then forgotten.
func TestRecent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Pacer{}
		wait := func(mayWrite bool, took time.Duration) {
			b := p.Latencies.Start(mayWrite)
			time.Sleep(took)
			p.Latencies.End(b)
		}
		near := func(got, want time.Duration) bool { return got > want*7/8 && got < want*9/8 }
		for range 200 {
			wait(false, time.Millisecond)
		}
		wait(true, 20*time.Millisecond)
		for range 2 { // whoever asks changes nothing for the next one
			read, write := p.RecentLatency()
			if read.Batches != 200 || !near(read.P99, time.Millisecond) || write.Batches != 1 || !near(write.P99, 20*time.Millisecond) {
				t.Errorf("reads %+v, writes %+v", read, write)
			}
		}
		time.Sleep(markEvery)
		wait(false, 3*time.Millisecond)
		if read, write := p.RecentLatency(); read.Batches != 1 || !near(read.P99, 3*time.Millisecond) || write != (LatencyStats{}) {
			t.Errorf("later: reads %+v, writes %+v", read, write)
		}
	})
}
