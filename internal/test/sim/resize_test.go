package sim_test

import (
	"testing"

	"unkai/internal/test/testenv"
)

// Under random faults, changing the replication factor loses no write and causes no stale read.
func TestReplicationFactorChange(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(3, 8) {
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
