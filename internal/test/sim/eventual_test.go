package sim_test

import (
	"strconv"
	"testing"
	"time"

	"unkai/internal/datapath/sweep"
	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

func eventualConfig(s uint64) sim.Config {
	cfg := randomConfig(s)
	cfg.EventualW, cfg.Clients = 1+int(s%2), 2
	if s%3 == 0 { // The last counters at which tombstones are still purged
		cfg.FirstCounter = sweep.MaxPurgedCounter - 1<<40
	}
	return cfg
}

// Under random faults, always-writable keys lose no update, deleted values never return, and
// counters are exact.
func TestAlwaysWritable(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(3, 20) {
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			start := time.Now()
			cfg := eventualConfig(s)
			cfg.Length = pickLength(cfg.Length / 4)
			r := run(t, cfg)
			t.Logf("%+v: %d answered, %d not applied, %d in doubt, %d events, faults %v, actions %v, %v", cfg, r.Completed, r.NotApplied, r.InDoubt, r.Events, r.Faults, r.Actions, time.Since(start))
			checkResult(t, r, s)
			if t.Failed() {
				logReproCommand(t, "-run TestAlwaysWritable -seed %d -length %v", s, cfg.Length)
			}
		})
	}
}

// Without faults, always-writable keys are linearizable.
func TestAlwaysWritableWithoutFaults(t *testing.T) {
	for i, w := range []int{1, 2} {
		s := pickSeed(i)
		checkResult(t, run(t, sim.Config{Seed: s, Length: *length / 4, NoFaults: true, EventualW: w, Network: &sim.NetworkFaults{}}), s)
	}
}

// Counters are exact across deletes and flushes that a node misses, and no flushed value returns after
// the cluster time steps back.
func TestRemovalsDuringPartition(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(2, 20) {
		cfg := sim.Config{Seed: s, Length: time.Second, Nodes: 3 + int(s%3), NoFaults: true, Removals: true, EventualW: 1 + int(s/2%2), Network: &sim.NetworkFaults{}}
		r := run(t, cfg)
		if checkResult(t, r, s); r.Actions["late increment"] == 0 {
			t.Error("the isolated node incremented no counter")
		}
		if t.Failed() {
			logReproCommand(t, "-run TestRemovalsDuringPartition -seed %d", s)
			return
		}
	}
}
