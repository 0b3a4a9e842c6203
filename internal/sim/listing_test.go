package sim_test

import (
	"flag"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"
)

var listingRuns = flag.Int("listing-runs", 0, "number of runs of TestListingsAreLinearizable; 0 makes two short ones")

// With at least listingCoverageRuns runs, the events that move, corrupt or lose index entries must
// reach minListingCounts.
const listingCoverageRuns = 20

var minListingCounts = map[string]int{
	"list": 80, "query": 300, "attach (automatic): done": 10, "bulk write": 130,
	"fault: record corrupted": 8, "fault: wiped": 1, "fault: crash": 24,
}

// Under random faults, a listing or query returns what concurrent reads of each key could have
// returned.
func TestListingsAreLinearizable(t *testing.T) {
	seedList, length := []uint64{*seed}, *length
	if *seed == 0 {
		seedList = nil
		if *listingRuns == 0 {
			*listingRuns, length = 2, 30*time.Second
		}
		for range *listingRuns {
			seedList = append(seedList, nextSeed())
		}
	}
	counts := map[string]int{}
	for _, s := range seedList {
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			cfg := randomConfig(s)
			cfg.List, cfg.Find, cfg.Length = true, true, length
			start := time.Now()
			r := run(t, cfg)
			for name, n := range r.Actions {
				counts[name] += n
			}
			for name, n := range r.Faults {
				counts["fault: "+name] += n
			}
			t.Logf("%d listings and %d queries among %d results, %v", r.Actions["list"], r.Actions["query"], r.Completed, time.Since(start))
			checkResult(t, r, s)
			if t.Failed() {
				logReproCommand(t, "-run TestListingsAreLinearizable -seed %d -length %v", s, length)
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%5d %s", counts[name], name)
	}
	want := minListingCounts
	if len(seedList) < listingCoverageRuns {
		want = map[string]int{"list": 1, "query": 1}
	}
	for name, n := range want {
		if counts[name] < n {
			t.Errorf("too little coverage: got %d of %q in %d runs, want at least %d", counts[name], name, len(seedList), n)
		}
	}
}
