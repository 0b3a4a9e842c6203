package sim_test

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

func withOutages(s uint64, nodes int, outages ...sim.Outage) sim.Config {
	return sim.Config{Seed: s, Nodes: nodes, MaxNodes: nodes, EventualW: 1, Network: &sim.NetworkFaults{}, Outages: outages}
}

// Each of these outages once made always-writable keys return wrong data or fail.
func TestOutages(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		name   string
		nodes  int
		outage sim.Outage
	}{
		{"full disk", 3, sim.Outage{Fault: sim.FullDisk}},
		{"outbound partition", 3, sim.Outage{Fault: sim.DropOutbound}},
		{"long fallback", 6, sim.Outage{Fault: sim.Isolated}},
		{"repeated restarts", 3, sim.Outage{Fault: sim.Isolated, Restarts: 3}},
		{"slow links", 3, sim.Outage{Fault: sim.Isolated, RoundTrip: 250 * time.Millisecond}},
		// This round trip exceeds the router's startWindow, so every forwarded set needs extra time.
		{"very slow links", 3, sim.Outage{Fault: sim.Isolated, RoundTrip: 600 * time.Millisecond}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := max(*seed, 1)
			r := run(t, withOutages(s, c.nodes, c.outage))
			t.Logf("%d answered, %d not applied, %d in doubt", r.Completed, r.NotApplied, r.InDoubt)
			checkResult(t, r, s)
		})
	}
}

func TestRandomOutages(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(1, 5) {
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			r := rand.New(rand.NewPCG(s, 0x0a7))
			cfg := withOutages(s, 3+r.IntN(4))
			cfg.EventualW = 1 + r.IntN(2)
			for range 2 {
				cfg.Outages = append(cfg.Outages, sim.Outage{
					Fault:     sim.Faults[r.IntN(len(sim.Faults))],
					Restarts:  max(0, r.IntN(6)-2),
					RoundTrip: []time.Duration{0, 20, 70, 250}[r.IntN(4)] * time.Millisecond,
				})
			}
			checkResult(t, run(t, cfg), s)
			if t.Failed() {
				logReproCommand(t, "-run TestRandomOutages -seed %d", s)
			}
		})
	}
}
