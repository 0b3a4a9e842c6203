package sim_test

import (
	"fmt"
	"testing"
	"time"
)

// Flushed and deleted prefixes stay cleared through random faults and jobs, and other keys remain.
func TestClearPrefix(t *testing.T) {
	skipUnlessRepeatable(t)
	cleared := map[string]int{}
	runs := pickSeeds(1, 12)
	for _, s := range runs {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			cfg := randomConfig(s)
			cfg.Clear, cfg.List, cfg.Find, cfg.Flush = true, true, true, false
			cfg.Nodes = max(cfg.Nodes, 3)
			cfg.EventualW = 1 + int(s%2)
			cfg.Length = 40 * time.Second
			cfg.ClientPause = 200 * time.Millisecond
			r := run(t, cfg)
			t.Logf("faults %v, actions %v", r.Faults, r.Actions)
			for action, n := range r.Actions {
				cleared[action] += n
			}
			if checkResult(t, r, s); t.Failed() {
				logReproCommand(t, "-run TestClearPrefix -seed %d", s)
			}
		})
	}
	for _, action := range []string{"flush page:", "flush feed:", "delete page:", "delete feed:"} {
		if cleared[action] < len(runs)/4 {
			t.Errorf("%q succeeded only %d times in %d runs", action, cleared[action], len(runs))
		}
	}
}
