package register_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
)

// One of three replicas may have accepted a value in epoch 5. The other two, or their replacements,
// respond to a prepare in a later epoch.
func TestOutcomeAcrossEpochs(t *testing.T) {
	const seat = 7
	proposed := unkai.MakeBallot(100*unkai.Stride, seat)
	earlier, later := unkai.MakeBallot(99*unkai.Stride, 8), unkai.MakeBallot(101*unkai.Stride, 8)
	for _, c := range []struct {
		name      string
		epoch     unkai.Epoch
		found     register.State
		minBallot unkai.Ballot
		want      register.Outcome
	}{
		{"nothing", 6, register.State{}, 0, register.OutcomeNotChosen},
		{"nothing, long afterwards", 60, register.State{}, 0, register.OutcomeNotChosen},
		{"nothing, and an older ballot was purged", 6, register.State{}, earlier, register.OutcomeNotChosen},
		{"nothing, and the proposal may have been purged", 6, register.State{}, later, register.OutcomeUnknown},
		{"something older", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 4}, 0, register.OutcomeNotChosen},
		{"something older of the same epoch", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 5}, 0, register.OutcomeNotChosen},
		{"something later, though lower", 6, register.State{Promised: earlier, Accepted: earlier, Epoch: 6}, 0, register.OutcomeUnknown},
		{"something later", 6, register.State{Promised: later, Accepted: later, Epoch: 6}, 0, register.OutcomeUnknown},
		{"itself", 6, register.State{Promised: proposed.Heir(), Accepted: proposed, Epoch: 5}, 0, register.OutcomeSurvived},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := register.Proposer{Seat: seat, MinCounter: 99 * unkai.Stride, Epoch: 5}
			p.StartRound(register.State{})
			p.ProposeBlind()
			if p.Ballot != proposed {
				t.Fatalf("proposed at %v, not at %v", p.Ballot, proposed)
			}
			p.Votes.RecordFailure(0)
			p.Votes.RecordFailure(1)
			p.AbortPhase(quorum.FirstN(3), false)
			p.Epoch = c.epoch
			p.Prepare()
			p.Votes.RecordPromise(0, register.State{}, 0)
			p.Votes.RecordPromise(1, c.found, c.minBallot)
			if got, _ := p.Outcome(0); got != c.want {
				t.Errorf("got outcome %v, want %v", got, c.want)
			}
		})
	}
}

// Each replica set has its own numbering, so member 2 may be a different node in a later epoch.
func TestUnchangedIsIgnoredInLaterEpoch(t *testing.T) {
	p := register.Proposer{Seat: 7, Epoch: 5}
	p.StartRound(register.State{})
	p.ProposeBlind()
	proposed := p.Ballot
	p.Votes.RecordFailure(0)
	p.Votes.RecordFailure(1)
	p.AbortPhase(quorum.FirstN(3), false)
	other := register.State{Promised: proposed.Heir(), Accepted: proposed, Epoch: 5}
	above := register.State{Promised: 1 << 50, Accepted: 1 << 50, Epoch: 5}
	for epoch, want := range map[unkai.Epoch]register.Outcome{5: register.OutcomeNotChosen, 6: register.OutcomeUnknown} {
		q := p
		q.Epoch = epoch
		q.Prepare()
		q.Votes.RecordPromise(0, above, 0)
		q.Votes.RecordPromise(2, other, 0)
		if got, _ := q.Outcome(0); got != want {
			t.Errorf("epoch %d: got outcome %v, want %v", epoch, got, want)
		}
	}
}

// The lineage of another proposer's later value can resolve a failed proposal.
func TestTraceLineage(t *testing.T) {
	at := func(n uint64, seat unkai.Seat) unkai.Ballot { return unkai.MakeBallot(n*unkai.Stride, seat) }
	p := register.Proposer{Seat: 7, Epoch: 5, MinCounter: 99 * unkai.Stride}
	p.StartRound(register.State{})
	p.ProposeBlind()
	proposed := p.Ballot // Counter of 100 strides
	p.AbortPhase(quorum.FirstN(3), false)
	p.Prepare()
	best := register.State{Promised: at(105, 8), Accepted: at(105, 8), Epoch: 5}
	p.Votes.RecordPromise(0, best, 0)
	p.Votes.RecordPromise(1, best, 0)
	if outcome, _ := p.Outcome(0); outcome != register.OutcomeUnknown {
		t.Fatalf("got outcome %v from ballots alone, want unknown", outcome)
	}
	for _, c := range []struct {
		name    string
		lineage register.Lineage
		want    register.Outcome
	}{
		{"unknown lineage", register.Lineage{}, register.OutcomeUnknown},
		{"derived from the proposal", register.Lineage{Since: at(101, 8), Base: proposed, Epoch: 5}, register.OutcomeSurvived},
		{"derived from an earlier value", register.Lineage{Since: at(101, 8), Base: at(99, 9), Epoch: 5}, register.OutcomeNotChosen},
		{"derived from a lower ballot of a later epoch", register.Lineage{Since: at(101, 8), Base: at(99, 9), Epoch: 6}, register.OutcomeUnknown},
		{"derived from a later value", register.Lineage{Since: at(103, 8), Base: at(102, 9), Epoch: 5}, register.OutcomeUnknown},
		{"lineage of later values", register.Lineage{Since: at(106, 8), Base: at(99, 9), Epoch: 5}, register.OutcomeUnknown},
	} {
		if got, _ := p.TraceLineage(best.Accepted, c.lineage); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
	if got, _ := p.TraceLineage(proposed, register.Lineage{Since: proposed, Base: at(99, 9), Epoch: 5}); got != register.OutcomeSurvived {
		t.Errorf("flushed proposal: got %v, want survived", got)
	}
}
