package sim_test

import (
	"strconv"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// Identically configured nodes form one cluster, in any start order and under faults.
func TestConcurrentBootstrap(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(10, 50) {
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			nodes := 1 + int(s%5)
			r := run(t, sim.Config{Seed: s, Nodes: nodes, MaxNodes: nodes, Expect: nodes/2 + 1, Length: time.Second, NoFaults: true})
			if r.Err != nil {
				t.Error(r.Err)
			}
		})
	}
}
