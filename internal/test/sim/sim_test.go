package sim_test

import (
	"bufio"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

var (
	seed           = flag.Uint64("seed", 0, "run only this seed")
	seeds          = flag.Int("seeds", 0, "number of seeds for each test; 0 selects it by tier")
	from           = flag.Uint64("from", 1, "first seed; 0 picks random seeds")
	length         = flag.Duration("length", 2*time.Minute, "duration of the fault period, in virtual time")
	frequentFaults = flag.String("frequent", "", "comma-separated faults to inject more often")
	log            = flag.String("log", "", "log all events to files with this prefix, one per run")
)

var logs int // Number of log files written

// pickSeed returns the seed of a test's run number i. It does not depend on which other tests run.
func pickSeed(i int) uint64 {
	switch {
	case *seed != 0:
		return *seed
	case *from == 0:
		return rand.Uint64() >> 16
	}
	return *from + uint64(i)
}

// countRuns returns the number of runs for this tier, unless a flag selects the seeds. A long run has four times those
// of the full tier.
func countRuns(usual, full int) int {
	if *seed != 0 {
		return 1
	}
	return cmp.Or(*seeds, testenv.BySize(usual, full, 4*full))
}

// pickSeeds returns one seed for each run.
func pickSeeds(usual, full int) []uint64 {
	list := make([]uint64, countRuns(usual, full))
	for i := range list {
		list[i] = pickSeed(i)
	}
	return list
}

// pickLength returns -length in the full tier and for seeds that a flag selects, and usual otherwise.
func pickLength(usual time.Duration) time.Duration {
	if *seed != 0 || *seeds != 0 {
		return *length
	}
	return testenv.ByTier(usual, *length)
}

// memoryTempDir returns a temporary directory, on tmpfs if possible, because nodes fsync often.
func memoryTempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "unkai-sim-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// run runs one simulation.
func run(t *testing.T, cfg sim.Config) *sim.Result {
	t.Helper()
	cfg.Dir = memoryTempDir(t)
	if *log != "" {
		logs++
		f, err := os.Create(fmt.Sprintf("%s.%d", *log, logs))
		if err != nil {
			t.Fatal(err)
		}
		w := bufio.NewWriter(f)
		cfg.Log = w
		defer func() {
			if err := errors.Join(w.Flush(), f.Close()); err != nil {
				t.Error(err)
			}
		}()
	}
	var r *sim.Result
	synctest.Test(t, func(*testing.T) { r = sim.Run(cfg) })
	return r
}

// randomConfig derives a configuration from a seed.
func randomConfig(s uint64) sim.Config {
	r := rand.New(rand.NewPCG(s, 0xcf9))
	cfg := sim.Config{Seed: s, Length: *length, Nodes: 1 + r.IntN(5), MaxNodes: 6, Memory: r.IntN(4) == 0, Clients: 4 + r.IntN(6)}
	cfg.ClientPause = []time.Duration{20 * time.Millisecond, 100 * time.Millisecond, time.Second}[r.IntN(3)]
	cfg.Flush = r.IntN(3) == 0
	if *frequentFaults != "" {
		cfg.FrequentFaults = strings.Split(*frequentFaults, ",")
	}
	cfg.Zones = max(0, r.IntN(6)-2)
	if r.IntN(3) == 0 {
		cfg.AutoReplace = time.Duration(2+r.IntN(6)) * time.Second
	}
	if r.IntN(3) == 0 && !cfg.Memory { // In memory, a crash during a migration may exceed the fault tolerance
		cfg.MigrationFault = sim.MigrationFault{Step: sim.MigrationSteps[r.IntN(len(sim.MigrationSteps))], Fault: sim.StepFaults[r.IntN(len(sim.StepFaults))]}
	}
	if r.IntN(3) == 0 {
		cfg.Distances = sim.ThreeSites()
	}
	return cfg
}

// logReproCommand logs the command that repeats a run.
func logReproCommand(t *testing.T, format string, args ...any) {
	t.Helper()
	command := "go test"
	if sim.Seeded() {
		// The first run in a process can differ from later runs with the same seed.
		command = "go run ./internal/test/sim/seeded /tmp && go test -overlay /tmp/overlay.json -count 2"
	}
	t.Logf("to reproduce: %s ./internal/test/sim %s -log run", command, fmt.Sprintf(format, args...))
}

// checkResult checks that a run had no errors and that its history is linearizable.
func checkResult(t *testing.T, r *sim.Result, seed uint64) {
	t.Helper()
	if r.Err != nil {
		t.Error(r.Err)
	}
	if v := r.History.Check(10 * time.Minute); !v.Linearizable {
		path := filepath.Join(os.TempDir(), fmt.Sprintf("unkai-sim-%d.html", seed))
		f, err := os.Create(path)
		if err == nil {
			err = errors.Join(v.WriteHTML(f), f.Close())
		}
		t.Errorf("%d operations are not linearizable (timed out: %v); see %s (%v)",
			r.History.Len(), v.TimedOut, path, err)
	}
}

// With at least coverageRuns runs, each event must reach its count in minCounts.
const coverageRuns = 100

var minCounts = eventCounts{
	"attach: done": 10, "attach (automatic): done": 40, "detach: done": 12, "detach dead: done": 4, "detach (automatic): done": 2,
	"replace: done": 15, "replace dead: done": 1, "weigh: done": 30, "rezone: done": 8, "rebalance: done": 5,
	"attach: cancelled": 6, "detach: cancelled": 8, "detach dead: cancelled": 4, "replace: cancelled": 8,
	"replace (automatic): done": 1, "drain while a node is down": 2, "paused across a leader change": 8,
	"bulk write": 500, "bulk write interrupted": 15, "fault: crash half": 12, "fault: wiped": 6, "fault: restored": 1,
	"fault: forked": 10, "fault: original resumed": 2,
	"fault: spare replaces dead node": 3, "job abandoned for an unresponsive node": 1,
	"pause": 100, "resume": 100, "throttle": 100, "cancel": 40, "repair": 40, "second job rejected": 80,
}

// Under random faults, each key is a linearizable register, and afterwards every node serves every
// key.
func TestRandomFaults(t *testing.T) {
	testenv.SkipIfShort(t)
	runs := countRuns(testenv.Reduce(6, 2), coverageRuns)
	minimums := minCounts
	if runs < coverageRuns {
		minimums = nil
	}
	runWithCoverage(t, runs, minimums, func(t *testing.T, s uint64, counts eventCounts) {
		start := time.Now()
		cfg := randomConfig(s)
		r := run(t, cfg)
		t.Logf("%+v: %d answered, %d not applied, %d in doubt, %d events, faults %v, actions %v, %v", cfg, r.Completed, r.NotApplied, r.InDoubt, r.Events, r.Faults, r.Actions, time.Since(start))
		counts.addResult(r)
		checkResult(t, r, s)
		if t.Failed() {
			logReproCommand(t, "-run TestRandomFaults -seed %d -length %v", s, *length)
		}
	})
}

// A seed repeats the same run, message for message. Without internal/test/sim/seeded, simultaneous
// timers occasionally change it, so the test tries several times.
func TestSeedIsDeterministic(t *testing.T) {
	testenv.SkipIfShort(t)
	testenv.SkipUnderRace(t, "the Go scheduler shuffles its run queues")
	s := pickSeed(0)
	cfg := randomConfig(s)
	cfg.Length = 30 * time.Second
	seen := map[uint64]bool{}
	for range 6 {
		r := run(t, cfg)
		if seen[r.Trace] {
			return
		}
		seen[r.Trace] = true
	}
	t.Errorf("seed %d: no two of %d runs were the same", s, len(seen))
}

// The checks detect a disk that acknowledges writes that are not durable.
func TestFakeSyncIsDetected(t *testing.T) {
	testenv.SkipIfShort(t)
	const maxRuns = 60
	for s := range uint64(maxRuns) {
		cfg := randomConfig(s + 1)
		cfg.FakeSync, cfg.Memory, cfg.Nodes = true, false, 3
		if r := run(t, cfg); r.Err != nil || !r.History.Check(10*time.Minute).Linearizable {
			return
		}
	}
	t.Errorf("lost writes were not detected in %d runs", maxRuns)
}
