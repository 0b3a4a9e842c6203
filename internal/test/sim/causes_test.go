package sim_test

import (
	"testing"
	"time"

	"unkai/internal/core/topology"
	"unkai/internal/test/sim"
)

// skipUnlessRepeatable skips a test that go test ./... would run with an unseeded scheduler.
func skipUnlessRepeatable(t *testing.T) {
	t.Helper()
	if !sim.Seeded() && *seed == 0 {
		t.Skip("repeatable only on the seeded runtime; run .ci/run worlds, or pass -seed")
	}
}

// runWithPorts runs simulations with client ports and gateways. They lose no messages at random, because
// such a loss would explain most errors.
func runWithPorts(t *testing.T, runs int, minimumsPerRun eventCounts, configure func(*sim.Config)) {
	skipUnlessRepeatable(t)
	name := t.Name()
	minimums := eventCounts{}
	for event, count := range minimumsPerRun {
		minimums[event] = count * runs
	}
	runWithCoverage(t, runs, minimums, func(t *testing.T, s uint64, counts eventCounts) {
		cfg := randomConfig(s)
		cfg.Ports = true
		cfg.Flush = false
		cfg.Network = &sim.NetworkFaults{}
		cfg.Nodes = max(cfg.Nodes, 3)
		cfg.Clients = 4
		cfg.Length = 40 * time.Second
		cfg.ClientPause = 60 * time.Millisecond
		if s%2 == 1 { // Distance makes rounds overlap
			cfg.Distances = sim.ThreeSites()
			cfg.ClientPause = 5 * time.Millisecond
		}
		configure(&cfg)
		r := run(t, cfg)
		counts.addResult(r)
		if checkResult(t, r, s); t.Failed() {
			t.Logf("%+v", cfg)
			logReproCommand(t, "-run %s -seed %d", name, s)
		}
	})
}

// No request fails during graceful restarts, jobs, repairs, upgrades, changes of home zones and purges.
func TestPlannedWorkFailsNoRequest(t *testing.T) {
	runWithPorts(t, countRuns(3, 20), eventCounts{"graceful restart": 1, "key used once": 100}, func(cfg *sim.Config) {
		cfg.PlannedWork = true
		cfg.Memory = false
		cfg.AutoReplace = 0
		cfg.MigrationFault = sim.MigrationFault{}
		cfg.Resize = cfg.Seed%5 == 0
		cfg.ChangeRouting = cfg.Zones > 1
		if cfg.Seed%4 < 2 {
			cfg.FeatureLevel = topology.MinFeatureLevel
		}
		if cfg.Seed%3 == 0 {
			cfg.EventualW = 1
		}
	})
}

// Both protocols are linearizable at nodes and gateways, and an injected fault explains each error.
func TestPortsUnderFaults(t *testing.T) {
	runWithPorts(t, countRuns(2, 8), eventCounts{"request at a port": 200}, func(*sim.Config) {})
}

// The sum of two keys with one hash tag never changes, and each key of the group is linearizable.
func TestGroupsUnderFaults(t *testing.T) {
	minimums := eventCounts{"transfer": 30, "read of a sum": 30, "write with a TTL": 10}
	runWithPorts(t, countRuns(2, 8), minimums, func(cfg *sim.Config) {
		cfg.Groups = true
		cfg.FeatureLevel = 0
	})
}
