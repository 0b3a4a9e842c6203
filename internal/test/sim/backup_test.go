package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// runWithBackups runs simulations whose last backup must equal the cluster, and must restore it.
func runWithBackups(t *testing.T, minimums eventCounts, configure func(*sim.Config)) {
	testenv.SkipIfShort(t)
	name := t.Name()
	runs := countRuns(1, 5)
	minimums["restore"] = runs / 5
	runWithCoverage(t, runs, minimums, func(t *testing.T, s uint64, counts eventCounts) {
		cfg := randomConfig(s)
		cfg.Nodes, cfg.Memory, cfg.EventualW = max(cfg.Nodes, 3), false, 1+int(s%2)
		cfg.Clients, cfg.ClientPause = 4, 500*time.Millisecond
		cfg.Length = pickLength(time.Minute)
		configure(&cfg)
		r := run(t, cfg)
		counts.addResult(r)
		if checkResult(t, r, s); t.Failed() {
			logReproCommand(t, "-run '^%s$' -seed %d -length %v", name, s, cfg.Length)
		}
	})
}

func removeFaults(cfg *sim.Config) {
	cfg.NoFaults, cfg.Flush, cfg.AutoReplace = true, false, 0
	cfg.MigrationFault, cfg.Network = sim.MigrationFault{}, &sim.NetworkFaults{}
}

// Keys that exist only while a run reads them do not stay in the backup.
func TestBackupsWithoutFaults(t *testing.T) {
	runWithBackups(t, eventCounts{"backup": 10}, func(cfg *sim.Config) {
		removeFaults(cfg)
		cfg.Backups = &sim.Backups{}
	})
}

// The same holds if responses break off, and runs stop early.
func TestInterruptedBackups(t *testing.T) {
	runWithBackups(t, eventCounts{"backup": 5, "fault: backup response broken": 20}, func(cfg *sim.Config) {
		removeFaults(cfg)
		cfg.Backups = &sim.Backups{Interrupt: true}
	})
}

// Backups and restores run beside random faults, jobs, flushes and deletes of prefixes.
func TestBackupsUnderFaults(t *testing.T) {
	runWithBackups(t, eventCounts{"backup": 1, "incomplete backup": 1}, func(cfg *sim.Config) {
		cfg.Backups = &sim.Backups{Interrupt: true}
		cfg.FrequentFaults = append(cfg.FrequentFaults, "isolate")
		if cfg.Seed%4 == 0 {
			cfg.Clear, cfg.List, cfg.Find, cfg.Flush = true, true, true, false
		}
	})
}
