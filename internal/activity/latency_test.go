package activity

import (
	"testing"
	"time"
)

// A slot's midpoint is within 7% of the latencies in it.
func TestHistogramAccuracy(t *testing.T) {
	for d := time.Microsecond; d < 8*time.Second; d += d/50 + 1 {
		if got := slotMidpoint(LatencySlot(d)); float64(got) < 0.93*float64(d) && d > 10*time.Microsecond || float64(got) > 1.07*float64(d) && d > 10*time.Microsecond {
			t.Fatalf("%v is counted as %v", d, got)
		}
	}
	var c Histogram
	for i := range 1000 {
		c[LatencySlot(time.Duration(i+1)*time.Millisecond)]++
	}
	if p := c.P99(); p < 920*time.Millisecond || p > 1060*time.Millisecond {
		t.Errorf("got p99 %v, want about 990ms", p)
	}
	if LatencySlot(-1) != 0 || LatencySlot(1<<62) != LatencySlots-1 {
		t.Error("out-of-range latencies are not clamped to the first and last slots")
	}
}

func TestLatenciesRecordWithoutAllocating(t *testing.T) {
	var l Latencies
	if n := testing.AllocsPerRun(100, func() { l.End(l.Start(true)) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	l.End(l.Start(false))
	before := l.Snapshot(Writes)
	b := l.Start(true)
	if l.InFlight() != 1 {
		t.Error("the running batch is not counted as in flight")
	}
	l.End(b)
	now := l.Snapshot(Writes)
	if d := now.Since(&before); d.Count() != 1 || before.Count() != 101 || l.InFlight() != 0 {
		t.Errorf("%d since, %d before", d.Count(), before.Count())
	}
}

// BenchmarkLatencies measures the cost of timing a batch.
func BenchmarkLatencies(b *testing.B) {
	var l Latencies
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			l.End(l.Start(true))
		}
	})
}
