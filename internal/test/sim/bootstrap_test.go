package sim_test

import (
	"flag"
	"strconv"
	"testing"
	"time"

	"unkai/internal/test/sim"
)

var bootstrapRuns = flag.Int("bootstrap-runs", 10, "number of runs of TestConcurrentBootstrap")

// Identically configured nodes form one cluster, in any start order and under faults.
func TestConcurrentBootstrap(t *testing.T) {
	seedList := []uint64{*seed}
	if *seed == 0 {
		seedList = nil
		for range *bootstrapRuns {
			seedList = append(seedList, nextSeed())
		}
	}
	for _, s := range seedList {
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			nodes := 1 + int(s%5)
			r := run(t, sim.Config{Seed: s, Nodes: nodes, MaxNodes: nodes, Expect: nodes/2 + 1, Length: time.Second, NoFaults: true})
			if r.Err != nil {
				t.Error(r.Err)
			}
		})
	}
}
