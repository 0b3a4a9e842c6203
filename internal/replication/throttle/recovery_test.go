package throttle

import (
	"testing"
	"time"

	"unkai/internal/telemetry/latency"
)

// A sender without clients gets one report per second from its receiver. It must leave minRate in
// seconds once the receiver's latency has recovered.
func TestRateRecoversAfterReceiverStall(t *testing.T) {
	var c rateController
	reportFor := func(seconds int, ratio float64) {
		for range seconds {
			c.adjustRate(&sample{duration: time.Second, copying: true, migrating: true, throughput: c.rate, receiverRatio: ratio})
		}
	}
	reportFor(10, 5)
	if c.rate != minRate {
		t.Fatalf("got rate %.0f during the stall, want minRate", c.rate)
	}
	reportFor(20, 1)
	if c.rate < 50<<20 {
		t.Errorf("got %.1f MiB/s 20 s after the stall, want at least 50", c.rate/(1<<20))
	}
}

// A stall stays in the p99 for several seconds after it has ended. Senders must not keep lowering
// their rate during that time.
func TestReceiverDoesNotReportEndedStall(t *testing.T) {
	sim := newSimulation(t)
	sim.capacity = 1 << 40
	sim.run(5*time.Second, false)
	sim.baseLatency *= 10
	sim.run(2*time.Second, true)
	if ratio := sim.controller.reportedRatio(); ratio <= decreaseAbove {
		t.Errorf("got ratio %.1f during the stall, want more than %v", ratio, decreaseAbove)
	}
	sim.baseLatency /= 10
	sim.run(500*time.Millisecond, true)
	if ratio := sim.controller.reportedRatio(); ratio > decreaseAbove {
		t.Errorf("got ratio %.1f after the stall, want at most %v", ratio, decreaseAbove)
	}
}

// Reads and writes can count as load together, although neither has enough batches per second for
// a measurement.
func TestLightLoadDoesNotFreezeRate(t *testing.T) {
	var c rateController
	for range 30 {
		s := sample{duration: time.Second, copying: true, migrating: true, throughput: c.rate}
		for k := range latency.BatchKinds {
			s.batches[k][latency.Slot(time.Millisecond)] = minLoadBatches * 3 / 4
		}
		c.adjustRate(&s)
	}
	if ratio := c.reportedRatio(); c.rate < 50<<20 || ratio == 0 || ratio >= increaseBelow {
		t.Errorf("got %.1f MiB/s and reported ratio %.1f, although latency is unchanged", c.rate/(1<<20), ratio)
	}
}
