package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// Under random faults, pipelining clients lose no update that they make under a lock.
func TestLocksProtectUpdates(t *testing.T) {
	testenv.SkipIfShort(t)
	runs := countRuns(1, 5)
	runWithCoverage(t, runs, eventCounts{"update under a lock": runs}, func(t *testing.T, s uint64, counts eventCounts) {
		cfg := randomConfig(s)
		cfg.Locks = true
		cfg.Flush = false
		cfg.Clients = 1
		cfg.Nodes = max(cfg.Nodes, 3)
		cfg.Length = 20 * time.Second
		cfg.ClientPause = 20 * time.Millisecond
		r := run(t, cfg)
		counts.addResult(r)
		if checkResult(t, r, s); t.Failed() {
			logReproCommand(t, "-run TestLocksProtectUpdates -seed %d", s)
		}
	})
}
