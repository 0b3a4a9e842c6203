package sim_test

import (
	"flag"
	"testing"

	"unkai/internal/test/testenv"
)

var resizeRuns = flag.Int("resize-runs", 3, "number of runs of TestReplicationFactorChange")

// Under random faults, changing the replication factor loses no write and causes no stale read.
func TestReplicationFactorChange(t *testing.T) {
	testenv.SkipIfQuick(t)
	seedList := []uint64{*seed}
	if *seed == 0 {
		seedList = nil
		for range *resizeRuns {
			seedList = append(seedList, nextSeed())
		}
	}
	for _, s := range seedList {
		cfg := randomConfig(s)
		cfg.Resize, cfg.Memory = true, false
		r := run(t, cfg)
		t.Logf("%d: %d answered, %d events, actions %v", s, r.Completed, r.Events, r.Actions)
		checkResult(t, r, s)
		if t.Failed() {
			logReproCommand(t, "-run TestReplicationFactorChange -seed %d", s)
			t.FailNow()
		}
	}
}
