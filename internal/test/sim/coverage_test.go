package sim_test

import (
	"maps"
	"slices"
	"strconv"
	"testing"

	"unkai/internal/test/sim"
)

// eventCounts holds how often each fault and each operator action occurred in a series of runs.
type eventCounts map[string]int

func (c eventCounts) addResult(r *sim.Result) {
	for name, n := range r.Actions {
		c[name] += n
	}
	for name, n := range r.Faults {
		c["fault: "+name] += n
	}
}

// findEventsBelow returns the names of the events that have not reached their minimum.
func (c eventCounts) findEventsBelow(minimums eventCounts) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(minimums)), func(name string) bool { return c[name] >= minimums[name] })
}

// runWithCoverage runs a number of seeds, or only -seed, and checks that each event reaches its
// minimum. Minimums are about a third of the usual counts. Rare events still fall short by chance,
// so the function then runs up to as many seeds again. An event that falls to a sixth of
// its usual rate may thus pass.
func runWithCoverage(t *testing.T, runs int, minimums eventCounts, runSeed func(t *testing.T, seed uint64, counts eventCounts)) {
	if *seed != 0 {
		runs, minimums = 1, nil
	}
	counts, done := eventCounts{}, 0
	for ; done < runs || done < 2*runs && !t.Failed() && len(counts.findEventsBelow(minimums)) > 0; done++ {
		s := pickSeed(done)
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) { runSeed(t, s, counts) })
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%5d %s", counts[name], name)
	}
	for _, name := range counts.findEventsBelow(minimums) {
		t.Errorf("too little coverage: got %d of %q in %d runs, want at least %d", counts[name], name, done, minimums[name])
	}
}
