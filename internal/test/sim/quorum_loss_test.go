package sim_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// After a loss beyond the fault tolerance, giving up the lost buckets restores service and all
// guarantees.
func TestGiveUpLost(t *testing.T) {
	testenv.SkipIfShort(t)
	s := pickSeed(0)
	for nodes := 4; nodes <= 5; nodes++ {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			r := run(t, sim.Config{
				Seed: s, Length: 10 * time.Second, Nodes: nodes, Clients: 4, ClientPause: 50 * time.Millisecond, NoFaults: true, LoseQuorum: true,
			})
			t.Logf("%d answered, %d not applied, %d in doubt, actions %v", r.Completed, r.NotApplied, r.InDoubt, r.Actions)
			if r.Actions["lost buckets given up"] != 1 {
				t.Error("lost buckets were not given up")
			}
			checkResult(t, r, s)
		})
	}
}
