package sim_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// A migration finishes and loses no data after any fault at any step. A second job is rejected
// while it runs.
func TestFaultAtMigrationStep(t *testing.T) {
	testenv.SkipIfShort(t)
	s := pickSeed(0)
	r := rand.New(rand.NewPCG(s, 0x57e9))
	for at, step := range sim.MigrationSteps {
		chosen := r.IntN(len(sim.StepFaults))
		for i, fault := range sim.StepFaults {
			// The gate injects every third fault. Without the seeded runtime, one at each step must do.
			isSelected := testenv.IsThorough() || *seed != 0 || (at+i)%3 == 0
			if !sim.Seeded() {
				isSelected = i == chosen
			}
			if !isSelected {
				continue
			}
			job := sim.MigrationJobs[(at+i)%len(sim.MigrationJobs)] // Every job meets every step and every fault
			t.Run(strings.ReplaceAll(step+", "+fault, " ", "_"), func(t *testing.T) {
				cfg := sim.Config{
					Seed: s, Length: 25 * time.Second, Nodes: 3, Clients: 4, ClientPause: 50 * time.Millisecond, NoFaults: true,
					MigrationFault: sim.MigrationFault{Job: job, Step: step, Fault: fault, Required: true},
				}
				cfg.Nodes += map[string]int{"detach": 1, "weigh": 2}[job] // With fewer nodes, no bucket would migrate
				r := run(t, cfg)
				t.Logf("%s: %d answered, %d not applied, %d in doubt, %d events, faults %v", job, r.Completed, r.NotApplied, r.InDoubt, r.Events, r.Faults)
				if r.Faults["injected "+fault] != 1 {
					t.Error("the step was never reached")
				}
				checkResult(t, r, s)
			})
		}
	}
	if t.Failed() {
		logReproCommand(t, "-run TestFaultAtMigrationStep -seed %d", s)
	}
}

// The final checks assume that no more faults occur. A step that a migration reaches after the
// fault period must therefore not trigger its fault. A required fault delays healing instead.
func TestStepReachedAfterFaultPeriod(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, tc := range []struct {
		name     string
		required bool
		want     int
	}{{"optional", false, 0}, {"required", true, 1}} {
		t.Run(tc.name, func(t *testing.T) {
			r := run(t, sim.Config{
				Seed: 1, Nodes: 5, Clients: 1, NoFaults: true, Network: &sim.NetworkFaults{},
				Length:         5*time.Second + time.Millisecond, // Ends just after the job is requested
				MigrationFault: sim.MigrationFault{Job: "weigh", Step: "switched", Fault: "power cut", Required: tc.required},
			})
			checkResult(t, r, 1)
			if r.Actions["weigh: done"] != 1 {
				t.Errorf("want one finished job, got %v", r.Actions)
			}
			if got := r.Faults["injected power cut"]; got != tc.want {
				t.Errorf("%d faults were injected, want %d", got, tc.want)
			}
		})
	}
}
