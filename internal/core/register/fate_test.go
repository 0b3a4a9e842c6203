package register_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
)

// What became of a value that perhaps one of three has accepted under epoch 5, after
// what the first two of them, or of those that took their place, tell under a later one.
func TestFateAcrossEpochs(t *testing.T) {
	const seat = 7
	mine := unkai.MakeBallot(100*unkai.Stride, seat)
	earlier, later := unkai.MakeBallot(99*unkai.Stride, 8), unkai.MakeBallot(101*unkai.Stride, 8)
	for _, c := range []struct {
		name   string
		epoch  unkai.Epoch
		found  register.State
		forgot unkai.Ballot
		want   register.Outcome
	}{
		{"nothing", 6, register.State{}, 0, register.OutcomeNotChosen},
		{"nothing, long afterwards", 60, register.State{}, 0, register.OutcomeNotChosen},
		{"nothing, and what was older is forgotten", 6, register.State{}, earlier, register.OutcomeNotChosen},
		{"nothing, and it may be forgotten", 6, register.State{}, later, register.OutcomeUnknown},
		{"something older", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 4}, 0, register.OutcomeNotChosen},
		{"something older of the same epoch", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 5}, 0, register.OutcomeNotChosen},
		{"something later, though lower", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 6}, 0, register.OutcomeUnknown},
		{"something later", 6, register.State{Promised: later, Accepted: later, Epoch: 6}, 0, register.OutcomeUnknown},
		{"itself", 6, register.State{Promised: mine.Heir(), Accepted: mine, Epoch: 5}, 0, register.OutcomeSurvived},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := register.Proposer{Seat: seat, MinCounter: 99 * unkai.Stride, Epoch: 5}
			p.StartRound(register.State{})
			p.ProposeBlind()
			if p.Ballot != mine {
				t.Fatalf("proposed at %v, not at %v", p.Ballot, mine)
			}
			p.Votes.RecordFailure(0)
			p.Votes.RecordFailure(1)
			p.AbortPhase(quorum.FirstN(3), false)
			p.Epoch = c.epoch
			p.Prepare()
			p.Votes.RecordPromise(0, register.State{}, 0)
			p.Votes.RecordPromise(1, c.found, c.forgot)
			if got, _ := p.Outcome(0); got != c.want {
				t.Errorf("the fate is %v, want %v", got, c.want)
			}
		})
	}
}

// Members are numbered anew with each set: who was the third may be another.
func TestStillSaysNothingOfAnotherSet(t *testing.T) {
	p := register.Proposer{Seat: 7, Epoch: 5}
	p.StartRound(register.State{})
	p.ProposeBlind()
	mine := p.Ballot
	p.Votes.RecordFailure(0)
	p.Votes.RecordFailure(1)
	p.AbortPhase(quorum.FirstN(3), false)
	other := register.State{Promised: mine.Heir(), Accepted: mine, Epoch: 5}
	above := register.State{Promised: 1 << 50, Accepted: 1 << 50, Epoch: 5}
	for epoch, want := range map[unkai.Epoch]register.Outcome{5: register.OutcomeNotChosen, 6: register.OutcomeUnknown} {
		q := p
		q.Epoch = epoch
		q.Prepare()
		q.Votes.RecordPromise(0, above, 0)
		q.Votes.RecordPromise(2, other, 0)
		if got, _ := q.Outcome(0); got != want {
			t.Errorf("under epoch %d the fate is %v, want %v", epoch, got, want)
		}
	}
}

// What others have made above what a round has proposed tells its fate by what that rests on.
func TestTrace(t *testing.T) {
	at := func(n uint64, seat unkai.Seat) unkai.Ballot { return unkai.MakeBallot(n*unkai.Stride, seat) }
	p := register.Proposer{Seat: 7, Epoch: 5, MinCounter: 99 * unkai.Stride}
	p.StartRound(register.State{})
	p.ProposeBlind()
	mine := p.Ballot // the hundredth
	p.AbortPhase(quorum.FirstN(3), false)
	p.Prepare()
	best := register.State{Promised: at(105, 8), Accepted: at(105, 8), Epoch: 5}
	p.Votes.RecordPromise(0, best, 0)
	p.Votes.RecordPromise(1, best, 0)
	if fate, _ := p.Outcome(0); fate != register.OutcomeUnknown {
		t.Fatalf("by ballots alone it is %v", fate)
	}
	for _, c := range []struct {
		name string
		line register.Lineage
		want register.Outcome
	}{
		{"nobody knows", register.Lineage{}, register.OutcomeUnknown},
		{"it rests on mine", register.Lineage{Since: at(101, 8), Base: mine, Epoch: 5}, register.OutcomeSurvived},
		{"it rests on something earlier", register.Lineage{Since: at(101, 8), Base: at(99, 9), Epoch: 5}, register.OutcomeNotChosen},
		{"the same, of a later epoch", register.Lineage{Since: at(101, 8), Base: at(99, 9), Epoch: 6}, register.OutcomeUnknown},
		{"it rests on something later", register.Lineage{Since: at(103, 8), Base: at(102, 9), Epoch: 5}, register.OutcomeUnknown},
		{"that is about later values", register.Lineage{Since: at(106, 8), Base: at(99, 9), Epoch: 5}, register.OutcomeUnknown},
	} {
		if got, _ := p.TraceLineage(best.Accepted, c.line); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
	if got, _ := p.TraceLineage(mine, register.Lineage{Since: mine, Base: at(99, 9), Epoch: 5}); got != register.OutcomeSurvived {
		t.Errorf("mine itself, which a flush has ended: %v", got)
	}
}
