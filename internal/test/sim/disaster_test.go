package sim_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// A recovery finishes although nodes crash at each of its steps. It keeps the newest surviving
// value of each key, names the buckets that lost one, and fences the lost nodes.
func TestRecovery(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, s := range pickSeeds(3, 20) {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			r := run(t, sim.Config{Seed: s, Length: 5 * time.Second, Nodes: 3 + int(s%3), Clients: 4, NoFaults: true, Disaster: true})
			t.Logf("%d answered, actions %v", r.Completed, r.Actions)
			for _, step := range sim.RecoverySteps {
				if r.Actions["crash at recovery step "+step] == 0 && step != "merge" { // Identical copies need no merge
					t.Errorf("no node crashed at the step %q", step)
				}
			}
			if checkResult(t, r, s); t.Failed() {
				logReproCommand(t, "-run TestRecovery -seed %d", s)
			}
		})
	}
}
