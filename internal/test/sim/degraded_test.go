package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
)

// Beside slow nodes, restarts and full disks fail no request that has a quorum, and background work continues.
func TestDegradedCluster(t *testing.T) {
	skipUnlessRepeatable(t)
	const delay = 100 * time.Millisecond
	link := sim.SlowFault{Kind: sim.SlowInbound, Delay: delay}
	disk := sim.SlowFault{Kind: sim.SlowDisk, Delay: delay}
	hungDisk := sim.SlowFault{Kind: sim.SlowDisk, Delay: time.Hour}
	for _, c := range []struct {
		name  string
		nodes int
		sim.Degraded
	}{
		{"restarts", 3, sim.Degraded{Slow: []sim.SlowFault{link}, Restarts: true}},
		{"backlog", 3, sim.Degraded{Slow: []sim.SlowFault{link}, Restarts: true, HasBacklog: true}},
		{"full disks", 3, sim.Degraded{Slow: []sim.SlowFault{disk}, FullDisks: true}},
		{"disagreement", 3, sim.Degraded{Slow: []sim.SlowFault{disk}, HidesVerdicts: true}},
		{"two slow nodes", 5, sim.Degraded{Slow: []sim.SlowFault{link, disk}, Restarts: true, FullDisks: true}},
		{"slow and stalled", 5, sim.Degraded{Slow: []sim.SlowFault{hungDisk, link}, Restarts: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			minimums := eventCounts{"slow during background work": 1}
			if c.Restarts {
				minimums["graceful restart"] = 1
				minimums["optional request dropped"] = 1
			}
			runWithCoverage(t, countRuns(1, 3), minimums, func(t *testing.T, s uint64, counts eventCounts) {
				r := run(t, sim.Config{
					Seed:      s,
					Length:    25 * time.Second,
					Nodes:     c.nodes,
					EventualW: 2,
					Ports:     s%2 == 0,
					Network:   &sim.NetworkFaults{},
					Degraded:  &c.Degraded,
				})
				counts.addResult(r)
				checkResult(t, r, s)
			})
		})
	}
}
