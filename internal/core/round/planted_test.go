package round_test

import (
	"cmp"
	"strings"
	"testing"

	"unkai/internal/test/mutation"
	"unkai/internal/test/mutation/roundbugs"
	"unkai/internal/test/testenv"
)

// Each bug of the protocol must fail the exhaustive search, which has no seed. The table only saves time: it names
// bounds within which the search finds the bug. Those bounds have no script and no start state of their own.
var boundsForBug = map[string]string{
	roundbugs.SeenFlushedAttempt:                           "flush",
	roundbugs.FlushedSurvivor:                              "flush",
	roundbugs.LateTopology:                                 "flush",
	roundbugs.ChosenButUnseen:                              "two deviations",
	roundbugs.SoleProposer:                                 "one replica migrates",
	"a proposer owns a value that was not chosen":          "one client",
	"a restart loses a promise in memory":                  "restart and repair",
	"a missing record proves that an attempt has vanished": "purge",
	"a later promise hides that an attempt was seen":       "flush",
	"a replica without a record confirms any purge":        "purge with one client",
	"a later value confirms a purge":                       "purge after failed writes",
	"the full replicas need not be a quorum":               "full replicas",
	"a ballot outranks an epoch":                           "flush after a failed write",

	"a value of a later epoch proves that an attempt has vanished": "three clients",
	"a later set makes the whole round blind":                      "shared round",
	"a refused set is blind":                                       "shared round",
	"only the last operation changes the item":                     "shared round",
	"a round forgets which operations are in an attempt":           "several attempts",
	"a round returns the results of its last attempt":              "several attempts",
	"attempts with different results are evicted":                  "several attempts on a cache",
	"an evicted round returns a read from before the flush":        "shared round on a cache",
	"a write that depends on its base is evicted":                  "shared round on a cache",
	roundbugs.EvictedRoundRunsAgain:                                "shared round on a cache",
}

// lateTopology is a bug of the driver, so the model needs its own version of it.
var lateTopology = mutation.Bug{Name: roundbugs.LateTopology, Edits: []mutation.Edit{mutation.Replace(
	"internal/core/round/model_driver_test.go",
	"	case round.ApplyRead:\n",
	"	case round.ApplyRead:\n"+
		"		if PLANTED && w.view(a.node).IsFlushed(a.read.Route.Epoch) {\n"+
		"			a.responses[a.tally.Holder()] = item{}\n		}\n",
)}}

func TestSearchFindsPlantedBugs(t *testing.T) {
	testenv.SkipIfShort(t)
	bugs := append(roundbugs.InCore(), lateTopology)
	binary := mutation.Build(t, bugs, nil)
	for _, bug := range bugs {
		t.Run(bug.Name, func(t *testing.T) {
			t.Parallel()
			name := strings.ReplaceAll(cmp.Or(boundsForBug[bug.Name], "all operations"), " ", "_")
			out, hasFailed := binary.Run(t, bug.Name, "-test.run", "^TestEveryScheduleIsLinearizable$/^"+name+"$")
			if !hasFailed {
				t.Fatalf("not found within the bounds %q", name)
			}
			t.Log(mutation.FirstFailure(out, ""))
		})
	}
}
