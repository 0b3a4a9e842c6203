package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
)

func runPipelines(t *testing.T, configure func(*sim.Config)) {
	runWithPorts(t, countRuns(3, 8), eventCounts{"pointer seen": 50}, func(cfg *sim.Config) {
		cfg.Pipelines = true
		cfg.Groups = cfg.Seed%3 == 0
		cfg.Clients = 1
		cfg.Length = 20 * time.Second
		cfg.ClientPause = 60 * time.Millisecond
		configure(cfg)
	})
}

// Without faults, no request fails, and always-writable keys keep the order too.
func TestPipelinesKeepOrder(t *testing.T) {
	runPipelines(t, func(cfg *sim.Config) {
		cfg.NoFaults = true
		cfg.MigrationFault = sim.MigrationFault{}
		cfg.EventualW = 1
		cfg.Length = 10 * time.Second
	})
}

func TestPipelinesKeepOrderUnderFaults(t *testing.T) {
	runPipelines(t, func(*sim.Config) {})
}

// A hold outlasts a stall of its owner or of any replica, so no request fails.
func TestPipelinesKeepOrderDuringShortStalls(t *testing.T) {
	runPipelines(t, func(cfg *sim.Config) {
		cfg.ShortStalls = true
		cfg.MigrationFault = sim.MigrationFault{}
		cfg.Length = 10 * time.Second
	})
}

// No request fails either.
func TestPipelinesKeepOrderDuringPlannedWork(t *testing.T) {
	runPipelines(t, func(cfg *sim.Config) {
		cfg.PlannedWork = true
		cfg.Memory = false
		cfg.AutoReplace = 0
		cfg.MigrationFault = sim.MigrationFault{}
		cfg.Resize = cfg.Seed%5 == 0
	})
}
