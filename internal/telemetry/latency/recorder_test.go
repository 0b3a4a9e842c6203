package latency

import (
	"testing"
	"time"
)

// A slot's midpoint is within 7% of the latencies in it.
func TestDistributionAccuracy(t *testing.T) {
	for d := time.Microsecond; d < 8*time.Second; d += d/50 + 1 {
		if got := slotMidpoint(Slot(d)); float64(got) < 0.93*float64(d) && d > 10*time.Microsecond || float64(got) > 1.07*float64(d) && d > 10*time.Microsecond {
			t.Fatalf("%v is counted as %v", d, got)
		}
	}
	var c Distribution
	for i := range 1000 {
		c[Slot(time.Duration(i+1)*time.Millisecond)]++
	}
	if p := c.P99(); p < 920*time.Millisecond || p > 1060*time.Millisecond {
		t.Errorf("got p99 %v, want about 990ms", p)
	}
	if Slot(-1) != 0 || Slot(1<<62) != Slots-1 {
		t.Error("out-of-range latencies are not clamped to the first and last slots")
	}
}

func TestRecorderDoesNotAllocate(t *testing.T) {
	var r Recorder
	if n := testing.AllocsPerRun(100, func() { r.End(r.Start(true)) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	r.End(r.Start(false))
	before := r.Snapshot(Writes)
	b := r.Start(true)
	if r.InFlight() != 1 {
		t.Error("the running batch is not counted as in flight")
	}
	r.End(b)
	now := r.Snapshot(Writes)
	if d := now.Since(&before); d.Count() != 1 || before.Count() != 101 || r.InFlight() != 0 {
		t.Errorf("%d since, %d before", d.Count(), before.Count())
	}
}

// BenchmarkRecorder measures the cost of timing a batch.
func BenchmarkRecorder(b *testing.B) {
	var r Recorder
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			r.End(r.Start(true))
		}
	})
}
