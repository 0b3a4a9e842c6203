package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// With at least listingCoverageRuns runs, the events that move, corrupt or lose index entries must
// reach minListingCounts.
const listingCoverageRuns = 20

var minListingCounts = eventCounts{
	"list": 80, "query": 300, "attach (automatic): done": 10, "bulk write": 130,
	"fault: record corrupted": 8, "fault: wiped": 1, "fault: crash": 24,
}

// Under random faults, a listing or query returns what concurrent reads of each key could have
// returned.
func TestListingsAreLinearizable(t *testing.T) {
	testenv.SkipIfShort(t)
	runs := countRuns(2, 20)
	length := pickLength(30 * time.Second)
	minimums := minListingCounts
	if runs < listingCoverageRuns {
		minimums = eventCounts{"list": 1, "query": 1}
	}
	runWithCoverage(t, runs, minimums, func(t *testing.T, s uint64, counts eventCounts) {
		cfg := randomConfig(s)
		cfg.List, cfg.Find, cfg.Length = true, true, length
		start := time.Now()
		r := run(t, cfg)
		counts.addResult(r)
		t.Logf("%d listings and %d queries among %d results, %v", r.Actions["list"], r.Actions["query"], r.Completed, time.Since(start))
		checkResult(t, r, s)
		if t.Failed() {
			logReproCommand(t, "-run TestListingsAreLinearizable -seed %d -length %v", s, length)
		}
	})
}
