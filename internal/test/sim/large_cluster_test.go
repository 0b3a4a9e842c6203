package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// Gossip spreads liveness quickly in a cluster too large for all-to-all heartbeats.
func TestLargeClusterDetectsFailures(t *testing.T) { testLargeCluster(t, false) }

// Several in-memory nodes that restart at once all get new incarnations.
func TestLargeClusterRestartsMemoryNodes(t *testing.T) { testLargeCluster(t, true) }

func testLargeCluster(t *testing.T, memory bool) {
	t.Helper()
	testenv.SkipIfShort(t)
	s := pickSeed(0)
	const nodes = 24
	r := run(t, sim.Config{Seed: s, Nodes: nodes, MaxNodes: nodes, Zones: 3, LargeCluster: true, Memory: memory, NoFaults: true, Length: 5 * time.Second})
	checkResult(t, r, s)
	if t.Failed() {
		logReproCommand(t, "-run %s -seed %d", t.Name(), s)
	}
}
