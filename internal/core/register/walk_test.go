package register_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/test/testenv"
)

// walk follows one random execution to its end.
func (x *explorer) walk(w *model, l limits, r *rand.Rand) {
	for x.violation == "" {
		w.normalizeState()
		x.collectConfirmations(w, l)
		steps := slices.Collect(x.transitions(w, l))
		if len(steps) == 0 {
			x.checkHistory(w)
			return
		}
		w, l = steps[r.IntN(len(steps))]()
	}
}

var walks = flag.Int("walks", 2_000, "number of random walks per configuration")

// runRandomWalks runs n random executions, with more retries and faults than exhaustive search can
// cover. It stops at the first violation.
func runRandomWalks(t *testing.T, bug string, n int, scripts ...string) *explorer {
	t.Helper()
	x := &explorer{t: t, bug: bug, limits: limits{tries: 4}, initial: "x"}
	for seed := range uint64(n) {
		r := rand.New(rand.NewPCG(seed, 0))
		w := &model{}
		for i := range w.accs {
			w.accs[i] = acceptor{State: register.State{Promised: 1 << 20, Accepted: 1 << 20}, value: "x", cas: 1 << 20}
		}
		for i, s := range scripts {
			w.procs = append(w.procs, process{p: register.Proposer{Seat: unkai.Seat(i + 1)}, script: s, letter: byte('A' + 10*i)})
		}
		x.walk(w, limits{lostResponses: 3, timeouts: 3, duplicates: 2, purges: 2}, r)
		if x.violation != "" {
			x.violation = fmt.Sprintf("walk %d: %s", seed, x.violation)
			break
		}
	}
	return x
}

func TestWalks(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, scripts := range [][]string{{"a", "a"}, {"at", "t"}, {"t", "ta"}, {"sa", "rd"}, {"ta", "dr"}, {"a", "a", "a"}, {"at", "ta", "rs"}} {
		doubts := 0
		for _, bug := range []string{"ballots alone", "no memory", ""} { // The first two are safe but resolve fewer doubts
			x := runRandomWalks(t, bug, *walks, scripts...)
			t.Logf("%v %q: %d ends, %d doubts", scripts, bug, x.finished, x.doubts)
			if x.violation != "" {
				t.Errorf("%v: %s", scripts, x.violation)
			}
			if bug == "" && x.doubts > doubts {
				t.Errorf("%v: %d doubts, and %d by ballots alone", scripts, x.doubts, doubts)
			}
			doubts = max(doubts, x.doubts)
		}
	}
}

func TestWalksFindPlantedBugs(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		bug     string
		scripts []string
	}{
		{"a touch is another value", []string{"t", "ta"}},
		{"the last attempt's answer", []string{"a", "a", "a"}},
		{"try again", []string{"a", "a"}},
		{"any lineage", []string{"aa", "a", "a"}},
		{"ignore what was accepted", []string{"a", "a"}},
		{"forget a promise", []string{"a", "aa"}},
		{"purge alone", []string{"ta", "dr"}},
	} {
		t.Run(c.bug, func(t *testing.T) {
			if x := runRandomWalks(t, c.bug, 200_000, c.scripts...); x.violation == "" {
				t.Errorf("not found in %d walks", x.finished)
			} else {
				t.Log(x.violation)
			}
		})
	}
}
