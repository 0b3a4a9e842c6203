package activity

import (
	"testing"
	"time"
)

// Each duration is in the slot that holds it.
func TestSlots(t *testing.T) {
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
		t.Errorf("the slowest hundredth of 1 ms to 1 s takes %v", p)
	}
	if LatencySlot(-1) != 0 || LatencySlot(1<<62) != LatencySlots-1 {
		t.Error("what cannot be is not counted")
	}
}

// Counting costs no memory.
func TestCountingAllocatesNothing(t *testing.T) {
	var l Latencies
	if n := testing.AllocsPerRun(100, func() { l.End(l.Start(true)) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	l.End(l.Start(false))
	before := l.Snapshot(Writes)
	b := l.Start(true)
	if l.InFlight() != 1 {
		t.Error("who waits is not counted")
	}
	l.End(b)
	now := l.Snapshot(Writes)
	if d := now.Since(&before); d.Count() != 1 || before.Count() != 101 || l.InFlight() != 0 {
		t.Errorf("%d since, %d before", d.Count(), before.Count())
	}
}

// BenchmarkCounting is what it costs to see what a batch takes.
func BenchmarkCounting(b *testing.B) {
	var l Latencies
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			l.End(l.Start(true))
		}
	})
}
