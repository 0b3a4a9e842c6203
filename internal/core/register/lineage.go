package register

import "unkai"

// Lineage is what the values of one proposer rest on: those that it has proposed at ballots
// from Since on come of each other, and the first of them of what was accepted at Base,
// under that epoch, or of something that was there before it. The zero Lineage says nothing.
type Lineage struct {
	Since, Base unkai.Ballot
	Epoch       unkai.Epoch
}

// Contains reports whether that ballot's value is one of them.
func (l Lineage) Contains(b unkai.Ballot) bool { return l.Since != 0 && b >= l.Since }

// inherit makes the lineage that of a value on top of the promised base. It goes on where
// that is one of its own.
func (p *Proposer) inherit() {
	t := &p.Votes
	if t.MaxAccepted.Seat() == p.Seat && p.Lineage.Contains(t.MaxAccepted) {
		return
	}
	p.Lineage = Lineage{Since: p.Ballot, Base: t.MaxAccepted, Epoch: t.Epoch}
	if t.PurgedUpTo > t.MaxAccepted { // it may have been of this key; nobody proposes at seat 0
		p.Lineage.Base = unkai.MakeBallot(t.PurgedUpTo.Counter()+1, 0)
	}
}

// TraceLineage tells what Fate could not, from what the proposer of the highest value remembers of
// its lineage. It has to be asked once that value was seen. The fates are Void, Stands and
// Unclear; what stands here is in the line of the highest value, or that itself where a flush has
// ended it since. If it is unclear, the lineage of what is at l.Base may tell: of is the ballot of which this one is.
//
// Whatever was chosen is in the line of all that is accepted after it on top of promises, or
// of the proposer's own last value. So what is not in the line was not chosen, if the line
// began on something earlier.
func (p *Proposer) TraceLineage(of unkai.Ballot, l Lineage) (Outcome, int) {
	last := len(p.tried) - 1
	if !l.Contains(of) {
		return OutcomeUnknown, last
	}
	for i := range p.tried {
		if b := p.tried[i].ballot; b == of || b == l.Base {
			return OutcomeSurvived, i
		}
	}
	if l.Base < p.first && l.Epoch <= p.under {
		return OutcomeNotChosen, last
	}
	return OutcomeUnknown, last
}
