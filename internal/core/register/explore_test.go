package register_test

import (
	"flag"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/test/testenv"
)

func explore(t *testing.T, bug string, l limits, scripts ...string) *explorer {
	t.Helper()
	x := &explorer{t: t, seen: map[uint64]budgets{}, limits: l, bug: bug}
	w := &model{events: l.events}
	for i, s := range scripts {
		w.procs = append(w.procs, process{p: register.Proposer{Seat: unkai.Seat(i + 1)}, script: s, letter: byte('A' + 10*i)})
	}
	x.run(w, l)
	return x
}

var exhaustive = flag.Bool("exhaustive", false, "also explore the configurations that take minutes")

func TestEveryInterleavingIsLinearizable(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		scripts []string
		limits  limits
		skip    bool
	}{
		{[]string{"a", "a"}, limits{lostResponses: 1, tries: 1}, !testenv.IsFull() && !*exhaustive},
		{[]string{"s", "a"}, limits{timeouts: 1, tries: 1}, !testenv.IsFull() && !*exhaustive},
		{[]string{"s", "r"}, limits{lostResponses: 1, timeouts: 1, duplicates: 1, tries: 1}, false},
		{[]string{"a", "r"}, limits{lostResponses: 1, timeouts: 1, tries: 1}, false},
		{[]string{"a", "d"}, limits{timeouts: 1, purges: 3, tries: 1}, !*exhaustive},
		{[]string{"a", "da"}, limits{timeouts: 1, purges: 3, tries: 1}, !*exhaustive},
		{[]string{"a", "rd"}, limits{lostResponses: 1, timeouts: 1, purges: 3, tries: 1}, !*exhaustive},
		{[]string{"a", "a"}, limits{tries: 2}, !*exhaustive},
		{[]string{"aa", "a"}, limits{tries: 1}, !*exhaustive},
		{[]string{"a", "a"}, limits{lostResponses: 1, timeouts: 1, duplicates: 1, tries: 1}, !*exhaustive},
		{[]string{"s", "ar"}, limits{lostResponses: 1, timeouts: 1, tries: 1}, !*exhaustive},
	} {
		if c.skip {
			continue
		}
		x := explore(t, "", c.limits, c.scripts...)
		t.Logf("%v %+v: %d states, %d ends, %d doubts", c.scripts, c.limits, len(x.seen), x.finished, x.doubts)
		if x.violation != "" {
			t.Fatalf("%v: %s", c.scripts, x.violation)
		}
	}
}

func TestPlantedBugsAreFound(t *testing.T) {
	testenv.SkipIfShort(t)
	some := limits{lostResponses: 1, timeouts: 1, tries: 1}
	for _, c := range []struct {
		bug     string
		limits  limits
		scripts []string
	}{
		{"one too few", some, []string{"a", "a"}},
		{"ignore what was accepted", some, []string{"a", "a"}},
		{"forget a promise", some, []string{"a", "aa"}},
		{"own everything", some, []string{"a", "aa"}},
		{"try again", some, []string{"a", "a"}},
		{"certain too early", some, []string{"a", "ar"}},
	} {
		t.Run(c.bug, func(t *testing.T) {
			x := explore(t, c.bug, c.limits, c.scripts...)
			if x.violation == "" {
				t.Errorf("not found in %d states", len(x.seen))
			} else {
				t.Logf("after %d states: %s", len(x.seen), x.violation)
			}
		})
	}
}

// Each starting state is safe with the correct purge rules and unsafe with a planted bug.
func TestTombstonePurgeIsSafe(t *testing.T) {
	testenv.SkipIfShort(t)
	for bug, setup := range map[string]func(*explorer) *model{
		"purge alone": func(*explorer) *model { // One acceptor missed the delete
			w := modelAfterDelete()
			w.accs[2].State, w.accs[2].value = register.State{Promised: 5 << 20, Accepted: 5 << 20}, "X"
			return w
		},
		"nothing is enough": func(*explorer) *model { // One acceptor receives the deleted value late
			w := modelAfterDelete()
			w.procs = append(w.procs, process{phaseSeq: 1})
			w.net = []message{{from: 1, to: 2, phase: register.Accepting, ballot: 5 << 20, value: "X"}}
			return w
		},
		"a later value is enough": func(*explorer) *model { // A delete and an append have each reached one acceptor
			w := &model{events: events{otherPurges: 1}}
			w.procs = []process{{p: register.Proposer{Seat: 1}, script: "rr", letter: 'A'}}
			w.accs[0] = acceptor{State: register.State{Promised: 7 << 20, Accepted: 7 << 20}, value: "XZ"}
			w.accs[1].State = register.State{Promised: 6 << 20, Accepted: 6 << 20}
			w.done = w.done.with('X')
			w.history = []op{
				{process: 1, kind: opSet, letter: 'X', result: "X", outcome: 'k'},
				{process: 1, kind: opDelete, letter: 'Y', after: w.done, outcome: '?'},
				{process: 1, kind: opAppend, letter: 'Z', after: w.done, outcome: '?'},
			}
			return w
		},
		"nothing is a proof": func(x *explorer) *model { // A proposer does not know that its value was chosen
			w := &model{procs: []process{
				{p: register.Proposer{Seat: 1}, script: "a", letter: 'A'},
				{p: register.Proposer{Seat: 2}, script: "dr", letter: 'K'},
			}}
			x.startOp(w, 0)
			for _, respond := range []bool{true, false} { // Deliver the prepares, then the accepts without responses
				for _, m := range w.net {
					x.deliverMessage(w, m, respond)
				}
				w.net = slices.DeleteFunc(w.net, func(m message) bool { return m.phaseSeq < w.procs[0].phaseSeq || !respond })
			}
			x.timeOutPhase(w, 0)
			w.history, w.done = append(w.history, op{process: 1, kind: opRead, letter: 'R', result: "B", outcome: 'k'}), w.done.with('R')
			return w
		},
	} {
		for _, planted := range []string{"", bug} {
			if planted == "" && bug == "nothing is a proof" && !*exhaustive {
				continue // Takes half a minute
			}
			l := limits{purges: 3, tries: 2}
			x := &explorer{t: t, seen: map[uint64]budgets{}, limits: l, bug: planted}
			x.run(setup(x), l)
			t.Logf("%q: %d states, %d ends: %s", planted, len(x.seen), x.finished, x.violation)
			if (x.violation != "") != (planted != "") || x.finished == 0 && planted == "" {
				t.Errorf("with planted bug %q: %q", planted, x.violation)
			}
		}
	}
}

// modelAfterDelete returns a model in which two acceptors hold a tombstone, the third holds
// nothing, and a process is about to read.
func modelAfterDelete() *model {
	w := &model{procs: []process{{p: register.Proposer{Seat: 1}, script: "r", letter: 'A'}}}
	for i := range 2 {
		w.accs[i].State = register.State{Promised: 6 << 20, Accepted: 6 << 20}
	}
	return w
}
