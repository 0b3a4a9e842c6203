package register_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/test/testenv"
)

// This file adds volatile promises, offers, restarts, repair and epochs to the explorer.

var modelKey = []byte("k")

// events are the remaining events of an execution, apart from faults of the network.
type events struct {
	restarts    int
	installs    int
	otherPurges int         // Purges of other keys, which raise the minimum ballot
	epochs      unkai.Epoch // Each acceptor may advance to this epoch at any time
}

// volatileState is a comparable form of the VolatilePromises of one key.
type volatileState struct {
	promise  unkai.Ballot
	reserved uint64 // Persisted before a promise
	ceiling  uint64
}

// effectiveState returns the state by which an acceptor decides.
func (x *explorer) effectiveState(a *acceptor) register.State {
	var v register.VolatilePromises
	if a.volatile.ceiling != 0 {
		v.RaiseCeiling(a.volatile.ceiling)
	}
	if a.volatile.promise != 0 {
		v.Promise(modelKey, a.volatile.promise)
	}
	if x.bug == "repair ends a promise" && a.Accepted != 0 {
		return a.State
	}
	return v.Apply(modelKey, a.State)
}

// prepare runs phase 1 on an acceptor.
func (x *explorer) prepare(a *acceptor, b unkai.Ballot) bool {
	next, ok := x.effectiveState(a).Prepare(b)
	switch {
	case !ok:
	case x.limits.isVolatile && a.Accepted == 0:
		a.volatile.promise = b
		a.volatile.reserved = max(a.volatile.reserved, b.Counter())
	default:
		a.State = next
	}
	return ok
}

// accept runs phase 2 on an acceptor.
func (x *explorer) accept(a *acceptor, m message) bool {
	old := x.effectiveState(a)
	next, ok := old.Accept(m.ballot, m.next)
	if m.isOffer {
		next, ok = old.AcceptOffer(m.ballot, m.next)
	}
	if ok && next != old {
		a.State = next
		a.Epoch = m.epoch
		a.value = m.value
		a.cas = m.cas
		a.volatile.promise = 0
	}
	return ok
}

// tryOffer starts an offer if the process's own acceptor has no value and promises the ballot.
func (x *explorer) tryOffer(w *model, i int) bool {
	pr := &w.procs[i]
	if !x.limits.hasOffers || pr.current != opAppend || w.accs[i].Accepted != 0 {
		return false
	}
	if pr.p.ProposeBlind(); !x.prepare(&w.accs[i], pr.p.Ballot) {
		return false
	}
	x.applyOp(pr)
	pr.phaseSeq++
	pr.sent = 0
	x.sendTo(w, i, allAcceptors&^quorum.Mask(0).With(i), true)
	if x.bug == "the proposer accepts first" {
		x.completeOffer(w, i)
	}
	return true
}

// completeOffer sends the accept to the process's own acceptor, if it has not got one.
func (x *explorer) completeOffer(w *model, i int) {
	x.sendTo(w, i, allAcceptors&^w.procs[i].sent, false)
}

// listEvents returns the restarts, repairs, purges of other keys and changes of epoch that can happen next.
func (x *explorer) listEvents(w *model) (out []func(*model)) {
	for i := range w.accs {
		a, b, c := &w.accs[i], w.accs[(i+1)%3], &w.accs[(i+2)%3]
		if w.events.restarts > 0 && a.volatile.promise != 0 {
			out = append(out, func(w *model) { x.restart(w, &w.accs[i].volatile) })
		}
		if a.epoch < w.events.epochs {
			out = append(out, func(w *model) { w.accs[i].epoch++ })
		}
		if highest := max(b.Accepted, c.Accepted); w.events.otherPurges > 0 && a.Accepted == 0 && a.Promised < highest {
			out = append(out, func(w *model) {
				w.events.otherPurges--
				w.accs[i].Promised = highest
				w.accs[i].purge()
			})
		}
		// Repair copies a chosen record. It observes stored promises, but not volatile ones.
		next, ok := a.Accept(b.Accepted, 0)
		if w.events.installs > 0 && ok && b.Accepted == c.Accepted && b.IsNewerThan(a.Epoch, a.Accepted) && a.epoch >= b.Epoch {
			out = append(out, func(w *model) {
				w.events.installs--
				a := &w.accs[i]
				a.State = next
				a.Epoch = b.Epoch
				a.value = b.value
				a.cas = b.cas
			})
		}
	}
	return out
}

func (x *explorer) restart(w *model, v *volatileState) {
	w.events.restarts--
	v.promise = 0
	if x.bug != "no ceiling" {
		v.ceiling = v.reserved
	}
}

// Each configuration is safe as it is, and unsafe with its planted bug.
func TestNewKeysAreLinearizable(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		bug     string
		scripts []string
		limits  limits
	}{
		{"no ceiling", []string{"a", "a"}, limits{events: events{restarts: 1}}},
		{"no ceiling", []string{"a", "a"}, limits{hasOffers: true, events: events{restarts: 1}}},
		{"the proposer accepts first", []string{"a", "a"}, limits{hasOffers: true, tries: 1}},
		{"", []string{"a", "a"}, limits{hasOffers: true, timeouts: 1, events: events{restarts: 1, epochs: 1}}},
		{"", []string{"a", "d"}, limits{hasOffers: true, purges: 2, duplicates: 1, events: events{restarts: 1}}},
	} {
		c.limits.isVolatile = true
		x := explore(t, "", c.limits, c.scripts...)
		t.Logf("%v %+v: %d states", c.scripts, c.limits, len(x.seen))
		if x.violation != "" || x.finished == 0 {
			t.Errorf("%v %+v: %d ends: %s", c.scripts, c.limits, x.finished, x.violation)
		}
		if c.bug != "" && explore(t, c.bug, c.limits, c.scripts...).violation == "" {
			t.Errorf("the planted bug %q was not found", c.bug)
		}
	}
}

// Retries, purges, repair and epochs together have too many states for an exhaustive search.
//
// The walks duplicate no request. A proposer treats the rejection of an epoch or an offer as final, which
// holds only because the transport delivers a request at most once.
func TestNewKeyWalks(t *testing.T) {
	testenv.SkipIfShort(t)
	l := limits{lostResponses: 2, timeouts: 2, purges: 3, tries: 3, isVolatile: true, hasOffers: true}
	x := &explorer{t: t, limits: l}
	scripts := [][]string{{"ada", "ar", "da"}, {"adr", "sar", "dra"}}
	for seed := range uint64(10 * *walks) {
		w := &model{events: events{restarts: 2, installs: 2, otherPurges: int(seed % 5), epochs: unkai.Epoch(seed % 3)}}
		for i, script := range scripts[seed%2] {
			w.procs = append(w.procs, process{p: register.Proposer{Seat: unkai.Seat(i + 1)}, script: script, letter: byte('A' + 10*i)})
		}
		if x.walk(w, l, rand.New(rand.NewPCG(seed, 0))); x.violation != "" {
			t.Fatalf("walk %d: %s", seed, x.violation)
		}
	}
}

// An acceptor promises, and then gets a tombstone from repair. Another one purges that tombstone before it
// receives the offer, so the promise must still hold.
func TestVolatilePromiseOutlastsRepair(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, bug := range []string{"", "repair ends a promise"} {
		w := modelAfterDelete()
		w.procs = []process{
			{p: register.Proposer{Seat: 1}, script: "a", letter: 'A'},
			{p: register.Proposer{Seat: 2}},
			{p: register.Proposer{Seat: 3}, script: "a", letter: 'K', minCounter: 1 << 20},
		}
		w.events = events{installs: 1, restarts: 1}
		l := limits{isVolatile: true, hasOffers: true, purges: 1}
		x := &explorer{t: t, seen: map[uint64]budgets{}, limits: l, bug: bug}
		if x.run(w, l); (x.violation != "") != (bug != "") {
			t.Errorf("with the planted bug %q: %q", bug, x.violation)
		}
	}
}

func TestDroppedPromisesStillHold(t *testing.T) {
	var v register.VolatilePromises
	const keys = 100
	for i := range uint64(keys) {
		v.Promise(fmt.Append(nil, i), unkai.MakeBallot(i+1, 7))
	}
	for i := range uint64(keys) {
		if got := v.Apply(fmt.Append(nil, i), register.State{}).Promised; got < unkai.MakeBallot(i+1, 7) {
			t.Errorf("key %d is promised only to %v", i, got)
		}
	}
	if got := v.Apply(modelKey, register.State{}).Promised; !register.IsCeiling(got) || got.Counter() >= keys {
		t.Errorf("another key is promised to %v, want a ceiling below the newest promises", got)
	}
}
