package register

import "unkai"

// Lineage describes a proposer's latest sequence of changes to a key. Each value that it proposed
// at ballot Since or later is derived from the previous one. The first is derived from the value
// accepted at ballot Base in Epoch, or from an earlier value. The zero Lineage means unknown.
type Lineage struct {
	Since, Base unkai.Ballot
	Epoch       unkai.Epoch
}

// Contains reports whether the value proposed at ballot b is part of the sequence.
func (l Lineage) Contains(b unkai.Ballot) bool { return l.Since != 0 && b >= l.Since }

// updateLineage sets the lineage for a value derived from the highest value found in phase 1. If
// that value is the proposer's own, the current lineage continues.
func (p *Proposer) updateLineage() {
	votes := &p.Votes
	if votes.MaxAccepted.Seat() == p.Seat && p.Lineage.Contains(votes.MaxAccepted) {
		return
	}
	p.Lineage = Lineage{Since: p.Ballot, Base: votes.MaxAccepted, Epoch: votes.Epoch}
	if votes.PurgedUpTo > votes.MaxAccepted { // The purged record may have been this key's; no proposer has seat 0
		p.Lineage.Base = unkai.MakeBallot(votes.PurgedUpTo.Counter()+1, 0)
	}
}

// TraceLineage resolves an attempt for which Outcome returned OutcomeUnknown. l is the lineage
// reported by the proposer of ballot, which is initially that of the highest value. The caller must
// fetch l after it has seen that value.
//
// OutcomeSurvived means that the returned attempt is an ancestor of the highest value, or is that
// value and has since been flushed. After OutcomeUnknown, the caller may try again with the lineage
// of l.Base.
//
// A chosen value is an ancestor of every later value that is based on promises or on its proposer's
// own last value. So if the lineage starts before an attempt and does not include it, the attempt
// was not chosen.
func (p *Proposer) TraceLineage(ballot unkai.Ballot, l Lineage) (Outcome, int) {
	last := len(p.attempts) - 1
	if !l.Contains(ballot) {
		return OutcomeUnknown, last
	}
	for i := range p.attempts {
		if b := p.attempts[i].ballot; b == ballot || b == l.Base {
			return OutcomeSurvived, i
		}
	}
	if l.Base < p.firstBallot && l.Epoch <= p.firstEpoch {
		return OutcomeNotChosen, last
	}
	return OutcomeUnknown, last
}
