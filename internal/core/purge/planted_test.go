package purge_test

import (
	"strings"
	"testing"

	"unkai/internal/test/mutation"
	"unkai/internal/test/testenv"
)

// plantedBug is a bug of the real code. bounds only saves time: it names a search that finds the bug.
type plantedBug struct {
	name, bounds                string
	file, original, replacement string
}

// without returns a replacement for an expression that lists steps.
func without(steps string, omitted ...string) string {
	isOmitted := "s == " + strings.Join(omitted, " || s == ")
	return "slices.DeleteFunc(" + steps + ", func(s Step) bool { return PLANTED && (" + isOmitted + ") })"
}

func omitSteps(name, bounds, steps string, omitted ...string) plantedBug {
	return plantedBug{name, bounds, "purge/steps.go", steps, without(steps, omitted...)}
}

const (
	promiseList = "slices.Concat(stopWrites, unsentChecks, makeDurable)"
	dropList    = "[]Step{AwaitBatches, HandOffCopy, SyncHints, DeleteCopy}"
)

var plantedBugs = []plantedBug{
	// The watermark passes writes that only a retired node holds.
	omitSteps("a promise ignores former copies", "job", promiseList, "CheckFormerCopy"),
	// A power loss undoes a tombstone that the others have purged.
	omitSteps("a promise does not fsync", "power losses", promiseList, "SyncStore", "SyncHints"),
	omitSteps("a promise ignores hints", "stand-in", promiseList, "CheckHints"),
	omitSteps("a promise ignores running batches", "stand-in", promiseList, "AwaitBatches"),
	omitSteps("a promise lets old writes in", "stand-in", promiseList, "RejectOldWrites"),
	omitSteps("a promise reserves no dots", "stand-in and restart", promiseList, "ReserveDots"),
	omitSteps("a promise does not fsync the hints", "stand-in and restart", promiseList, "SyncHints"),
	// The handoff deletes a hint that it has delivered only to the dropped copy.
	omitSteps("a drop ignores a running handoff", "job and deviation", dropList, "AwaitBatches"),
	// A power loss removes the only copy.
	omitSteps("a drop does not fsync its hints", "job and power loss", dropList, "SyncHints"),
	{
		"a removal ignores former copies", "job", "purge/steps.go",
		"return !passes(check) })", "return !passes(check) && !(PLANTED && check == CheckFormerCopy) })",
	},
	{
		"a restart does not end the rounds", "power losses", "purge/leader.go",
		"r.Promisers == last.Promisers", "(PLANTED || r.Promisers == last.Promisers)",
	},
	{
		"a round needs no comparison", "restart", "purge/leader.go",
		"	*l = Leader{round: next}\n", "	*l = Leader{round: next, isCompared: PLANTED}\n",
	},
	{
		"a replica does not fsync a hint", "power loss and stand-in", "causal/receive.go",
		"return r == MergeHandoff }", "return !PLANTED && r == MergeHandoff }",
	},
	{
		"a hint store accepts late hints", "stand-in", "causal/receive.go",
		"|| r.IsHintStore", "|| !PLANTED && r.IsHintStore",
	},
	{
		"a replica accepts a late repair", "restart", "causal/receive.go",
		"if in.Compared != r.Watermark {", "if !PLANTED && in.Compared != r.Watermark {",
	},
}

func TestSearchFindsPlantedBugs(t *testing.T) {
	testenv.SkipIfShort(t)
	var bugs []mutation.Bug
	for _, b := range plantedBugs {
		edit := mutation.Replace("internal/core/"+b.file, b.original, b.replacement)
		bugs = append(bugs, mutation.Bug{Name: b.name, Edits: []mutation.Edit{edit}})
	}
	binary := mutation.Build(t, bugs, nil)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			if !testenv.IsThorough() && bug.bounds == "stand-in and restart" {
				t.Skip("the search takes long; run .ci/run full tests")
			}
			t.Parallel()
			search := "^TestEverySchedule$/^" + strings.ReplaceAll(bug.bounds, " ", "_") + "$"
			out, hasFailed := binary.Run(t, bug.name, "-all-bounds", "-test.run", search)
			failure := mutation.FirstFailure(out, "")
			if !hasFailed || !strings.HasSuffix(failure, "after:") {
				t.Fatalf("not found within the bounds %q: %s", bug.bounds, failure)
			}
			t.Log(failure)
		})
	}
}
