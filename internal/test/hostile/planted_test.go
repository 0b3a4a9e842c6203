package hostile_test

import (
	"slices"
	"testing"

	"unkai/internal/test/mutation"
	"unkai/internal/test/testenv"
)

func plant(name, file, original, replacement string) mutation.Bug {
	return mutation.Bug{Name: name, Edits: []mutation.Edit{mutation.Replace("internal/"+file, original, replacement)}}
}

// These bugs are in the code around the state machines, which the model checker does not run.
var strongBugs = []mutation.Bug{
	plant("a write that times out is reported as not applied", "datapath/coordinator/queue.go",
		"t.mayTakeEffect = mayTakeEffect &&",
		"t.mayTakeEffect = !PLANTED && mayTakeEffect &&"),
	plant("a coordinator forgets its ballots", "datapath/coordinator/driver.go",
		"	d.memory.Merge(d.state.Memory())\n",
		"	if !PLANTED {\n		d.memory.Merge(d.state.Memory())\n	}\n"),
	plant("an offer is sent as a plain accept", "datapath/coordinator/phases.go",
		"req.IsNewKey = d.state",
		"req.IsNewKey = !PLANTED && d.state"),
	plant("a promise omits the minimum ballot", "datapath/coordinator/responses.go",
		"	rec := &call.Found.Record\n",
		"	rec := &call.Found.Record\n	if PLANTED {\n		call.MinBallot = 0\n	}\n"),
	plant("a tombstone is purged without confirmations", "datapath/sweep/purge.go",
		"		if blocker.Reason == NotBlocked {\n",
		"		if PLANTED || blocker.Reason == NotBlocked {\n"),
	plant("a replica ignores the epoch", "datapath/replica/replica.go",
		"if c.Epoch == route.Epoch && (",
		"if (PLANTED || c.Epoch == route.Epoch) && ("),
}

var eventualBugs = []mutation.Bug{
	plant("a hint is deleted before the replicas store it", "datapath/eventual/hinted_handoff.go",
		"	if acks < max(want, 1) {",
		"	if !PLANTED && acks < max(want, 1) {"),
	plant("a promise ignores former copies", "datapath/eventual/promise.go",
		"return !c.cfg.Local.HasFormerCopy(b)",
		"return PLANTED || !c.cfg.Local.HasFormerCopy(b)"),
	plant("a promise does not fsync", "datapath/eventual/promise.go",
		"		return local.SyncContext(ctx)\n",
		"		if PLANTED {\n			return nil\n		}\n		return local.SyncContext(ctx)\n"),
}

// A long run must find each bug again from a distant seed, which shows that the first one is not just lucky.
func TestHistoriesFindPlantedBugs(t *testing.T) {
	allBugs := slices.Concat(strongBugs, eventualBugs)
	if !testenv.IsThorough() {
		mutation.Apply(t, allBugs)
		t.Skip("rebuilds the data path and runs many histories; run .ci/run full planted")
	}
	seeds := []string{"1"}
	if testenv.IsLong() {
		seeds = append(seeds, "1000000")
	}
	binary := mutation.Build(t, allBugs, nil)
	// The section histories of .ci/run must run at least twice as many histories.
	searches := []struct {
		test, histories string
		bugs            []mutation.Bug
	}{
		{"TestStrong", "5000", strongBugs},
		{"TestAlwaysWritable", "50000", eventualBugs},
	}
	for _, s := range searches {
		for _, bug := range s.bugs {
			t.Run(bug.Name, func(t *testing.T) {
				t.Parallel()
				for _, seed := range seeds {
					args := []string{"-test.run", s.test, "-seed", seed, "-histories", s.histories}
					out, hasFailed := binary.Run(t, bug.Name, args...)
					if !hasFailed {
						t.Fatalf("not found from seed %s", seed)
					}
					t.Log(mutation.FirstFailure(out, "linearizable"))
				}
			})
		}
	}
}
