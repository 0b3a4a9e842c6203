package paxos_test

import (
	"fmt"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/test/testenv"
)

// model is three managers and some proposers in one epoch. The explorer tries every interleaving of
// their messages, each of which arrives or is lost.
type model struct {
	acceptors [3]paxos.State
	proposers []proposer
	decided   string
}

type proposer struct {
	p         paxos.Proposer
	accepting bool
	tries     int
	sent      [3]bool // In the current phase
	done      bool
}

type explorer struct {
	t         *testing.T
	bug       string
	seen      map[string]bool
	tries     int
	violation string
	decided   int
}

func (x *explorer) run(w model, losses int) {
	key := fmt.Sprint(w, losses)
	if x.violation != "" || x.seen[key] {
		return
	}
	x.seen[key] = true
	for i := range w.proposers {
		pr := &w.proposers[i]
		if pr.done {
			continue
		}
		for a := range w.acceptors {
			if pr.sent[a] {
				continue
			}
			x.run(x.deliverRequest(w, i, a, true, true), losses)
			if losses > 0 {
				x.run(x.deliverRequest(w, i, a, false, false), losses-1)
				x.run(x.deliverRequest(w, i, a, true, false), losses-1)
			}
		}
	}
	for a := range w.acceptors { // Planted bug: a manager restarts and loses its promise
		if x.bug == "forget" && w.acceptors[a].Promised != w.acceptors[a].Accepted {
			next := w
			next.proposers = append([]proposer(nil), w.proposers...)
			next.acceptors[a].Promised = next.acceptors[a].Accepted
			x.run(next, losses)
		}
	}
}

// deliverRequest sends proposer i's request to manager a. The request or the response may be lost.
func (x *explorer) deliverRequest(w model, i, a int, arrives, responds bool) model {
	w.proposers = append([]proposer(nil), w.proposers...)
	pr := &w.proposers[i]
	pr.sent[a] = true
	before := w.acceptors[a]
	ok := false
	if arrives {
		if pr.accepting {
			w.acceptors[a], ok = before.Accept(pr.p.Ballot, pr.p.Value())
		} else {
			w.acceptors[a], ok = before.Prepare(pr.p.Ballot)
		}
	}
	switch {
	case !responds:
		pr.p.RecordReject(paxos.Ballot{})
	case !ok:
		pr.p.RecordReject(before.Promised)
	case pr.accepting:
		pr.p.RecordAccept()
	case x.bug == "ignore":
		pr.p.RecordPromise(paxos.State{})
	default:
		pr.p.RecordPromise(before)
	}
	if x.bug == "minority" && pr.accepting && ok && responds || pr.p.HasQuorum() {
		if !pr.accepting {
			pr.accepting, pr.sent = true, [3]bool{}
			pr.p.StartAccept()
			return w
		}
		pr.done = true
		value := string(pr.p.Value())
		x.decided++
		if w.decided != "" && w.decided != value {
			x.violation = fmt.Sprintf("%q and %q were decided", w.decided, value)
		}
		w.decided = value
		return w
	}
	if pr.p.IsQuorumImpossible() || pr.sent == [3]bool{true, true, true} {
		pr.tries++
		pr.done = pr.tries > x.tries
		pr.accepting, pr.sent = false, [3]bool{}
		pr.p = paxos.NewProposer(kv.NodeID(i+1), 3, []byte{byte('a' + i)}, pr.p.MaxBallot())
	}
	return w
}

func explore(t *testing.T, bug string, proposers, tries, losses int) *explorer {
	x := &explorer{t: t, bug: bug, seen: map[string]bool{}, tries: tries}
	w := model{}
	for i := range proposers {
		w.proposers = append(w.proposers, proposer{p: paxos.NewProposer(kv.NodeID(i+1), 3, []byte{byte('a' + i)}, paxos.Ballot{})})
	}
	for a := range w.acceptors {
		w.acceptors[a] = paxos.State{Epoch: 2}
	}
	x.run(w, losses)
	return x
}

func TestOneValueIsDecided(t *testing.T) {
	testenv.SkipIfShort(t)
	cases := []struct{ proposers, tries, losses int }{{2, 1, 1}, {2, 2, 0}, {3, 0, 0}}
	for _, c := range testenv.ByTier(cases[:1], cases) {
		x := explore(t, "", c.proposers, c.tries, c.losses)
		t.Logf("%+v: %d states, decided %d times", c, len(x.seen), x.decided)
		if x.violation != "" || x.decided == 0 {
			t.Errorf("%+v: %s", c, x.violation)
		}
	}
}

func TestPlantedBugsAreFound(t *testing.T) {
	for _, bug := range []string{"forget", "ignore", "minority"} {
		if x := explore(t, bug, 2, 1, 1); x.violation == "" {
			t.Errorf("%s: not found in %d states", bug, len(x.seen))
		}
	}
}

func TestForEpochResetsState(t *testing.T) {
	s, _ := paxos.State{Epoch: 3}.Accept(paxos.Ballot{Counter: 5, Node: 1}, []byte("v"))
	if got := s.ForEpoch(3); string(got.Value) != "v" {
		t.Errorf("%+v", got)
	}
	if got := s.ForEpoch(4); got.Value != nil || got.Promised != (paxos.Ballot{}) || got.Epoch != 4 {
		t.Errorf("%+v", got)
	}
}
