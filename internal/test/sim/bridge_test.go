package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// Connected coordinators take turns, so random faults rarely make a promise decide between two of them.
func TestCompetingCoordinators(t *testing.T) {
	testenv.SkipIfShort(t)
	runWithCoverage(t, countRuns(1, 5), nil, func(t *testing.T, s uint64, _ eventCounts) {
		r := run(t, sim.Config{
			Seed:        s,
			Length:      10 * time.Second,
			NoFaults:    true,
			Bridge:      true,
			Clients:     8,
			ClientPause: 5 * time.Millisecond,
		})
		if checkResult(t, r, s); t.Failed() {
			logReproCommand(t, "-run TestCompetingCoordinators -seed %d", s)
		}
	})
}
