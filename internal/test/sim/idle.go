package sim

import (
	"runtime/metrics"
	"time"
)

// idleWarmUp is how long the activity that follows a bootstrap may last.
const idleWarmUp = 2 * time.Minute

// measureIdle counts messages and goroutine wakeups while no client is active.
func (sim *Simulation) measureIdle() {
	time.Sleep(idleWarmUp)
	var before uint64
	sim.runOnBus(0, "idle", func() { before = sim.bus.messages })
	wakeupsBefore := countWakeups()
	time.Sleep(sim.cfg.Idle)
	sim.result.Wakeups = countWakeups() - wakeupsBefore
	sim.runOnBus(0, "idle", func() { sim.result.Messages = sim.bus.messages - before })
}

// The Go runtime records one of every wakeupSampleRate goroutine wakeups.
const wakeupSampleRate = 8

// countWakeups estimates the number of goroutine wakeups so far.
func countWakeups() (n uint64) {
	s := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(s)
	for _, c := range s[0].Value.Float64Histogram().Counts {
		n += c
	}
	return n * wakeupSampleRate
}
