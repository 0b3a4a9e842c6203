package sim_test

import (
	"strconv"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// While home zones, home nodes and local namespaces come and go under random faults, strong keys
// stay linearizable. Always-writable keys lose no update, deleted values never return, and counters are
// exact.
func TestRoutingChanges(t *testing.T) {
	testenv.SkipIfShort(t)
	minimums := eventCounts{"set home": 1, "set local": 1, "set home node": 1}
	runWithCoverage(t, countRuns(1, 5), minimums, func(t *testing.T, s uint64, counts eventCounts) {
		cfg := eventualConfig(s)
		cfg.Nodes, cfg.Clients, cfg.ClientPause = max(cfg.Nodes, 3), 4, 100*time.Millisecond
		cfg.Zones, cfg.Distances, cfg.ChangeRouting = 3, sim.ThreeSites(), true
		cfg.Length = pickLength(cfg.Length / 2)
		r := run(t, cfg)
		counts.addResult(r)
		t.Logf("%d answered, %d not applied, %d in doubt, actions %v", r.Completed, r.NotApplied, r.InDoubt, r.Actions)
		checkResult(t, r, s)
		if t.Failed() {
			logReproCommand(t, "-run TestRoutingChanges -seed %d -length %v", s, cfg.Length)
		}
	})
}

// Nodes learn of a new home zone at different times. No read is stale because of that.
func TestHomeChangesKeepReadsFresh(t *testing.T) {
	testenv.SkipIfShort(t)
	s := max(*seed, 1)
	t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
		r := run(t, sim.Config{
			Seed: s, Nodes: 3, MaxNodes: 3, Zones: 3, Distances: sim.ThreeSites(), Length: 20 * time.Second, Clients: 2,
			NoFaults: true, Network: &sim.NetworkFaults{}, EventualW: 1, ChangeRouting: true,
		})
		checkResult(t, r, s)
		if r.Actions["set home"]+r.Actions["clear home"] != 3 {
			t.Errorf("want three changes, got %v", r.Actions)
		}
	})
}
