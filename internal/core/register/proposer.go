package register

import (
	"unkai"
	"unkai/internal/core/quorum"
)

// Phase is what a proposer asks the replicas for.
type Phase uint8

// The phases. A round begins with the state of one replica, and each phase may
// be left out or repeated.
const (
	// Confirming asks for versions: is what one replica holds chosen?
	Confirming Phase = iota
	// Preparing asks for promises, and for what was accepted before.
	Preparing
	// Accepting asks for a value to be accepted.
	Accepting
)

// Proposer is one coordinator's round at one key. The zero Proposer with a Seat
// is ready for Begin.
//
// Safety rests on these:
//   - A ballot is used for one value only. The seat is the proposer's own, one
//     proposer has one round at a key at a time, and Floor is above every
//     counter of rounds that did not end well and of earlier lives.
//   - A value that depends on what was there is proposed at a ballot that a
//     prepare quorum has promised, on top of the highest value that quorum had
//     accepted (Lamport's P2c): by a phase of promises, by the promises that came
//     with the proposer's own last accept, or because there is one acceptor.
//   - A value that does not depend on it (blind) needs no promise: it may be put
//     behind any value of a lower ballot.
//   - What was proposed and may have been accepted by somebody is not proposed
//     again before a prepare quorum has shown what became of it (Fate), and no
//     result that contradicts it is given before something above it is chosen.
type Proposer struct {
	Seat       unkai.Seat
	MinCounter uint64 // counters of Seat up to here may have been used
	// Epoch of the bucket under which the next phase is asked. It does not fall
	// within a round.
	Epoch unkai.Epoch

	// CAS is the cas unique of the value that is proposed if this round has made it, and
	// else 0; Base that of what it was made of, or 0. A unique stands for one value, and for
	// what leaves it alone (a touch): what came of another has another one.
	BaseCAS, CAS uint64

	// Lineage of what is proposed. It outlives the round: the next one goes on with it.
	Lineage Lineage

	Phase  Phase
	Ballot unkai.Ballot // of the promises or accepts that are asked for
	Votes  Votes

	seen unkai.Ballot // the highest promise heard of
	// first is the lowest ballot of this round at which something may have been
	// accepted by somebody; 0: none.
	first unkai.Ballot
	under unkai.Epoch // first was proposed under it
	held  quorum.Mask // who may have accepted it
	again bool        // something was proposed without success after it
	maybe bool        // some of that may have been chosen, as far as it is known who has it
	tried []attempt   // all of that, in order
}

// attempt is a value that was proposed without success.
type attempt struct {
	ballot       unkai.Ballot
	base, unique uint64
}

// StartRound starts a round with what one replica holds.
func (p *Proposer) StartRound(local State) {
	p.seen, p.Ballot, p.first, p.under, p.held, p.again, p.maybe = max(local.Promised, local.Accepted), 0, 0, 0, 0, false, false
	p.BaseCAS, p.CAS, p.tried = 0, 0, p.tried[:0]
}

// ObserveBallot takes notice of a ballot, so that the next ones are above it.
func (p *Proposer) ObserveBallot(b unkai.Ballot) { p.seen = max(p.seen, b) }

// Confirm asks for versions next.
func (p *Proposer) Confirm() { p.ask(Confirming) }

// Prepare asks for promises of a new ballot next.
func (p *Proposer) Prepare() {
	p.ask(Preparing)
	p.Ballot = NextBallot(p.seen, p.MinCounter, p.Seat)
	p.seen = p.Ballot
}

// Propose asks for accepts next, of a new value on top of the promised base.
func (p *Proposer) Propose() {
	p.inherit()
	p.ask(Accepting)
}

// Repropose asks for accepts next, of the value at the promised base, which is that of an
// attempt, see Fate, or has it in its line, see Trace.
func (p *Proposer) Repropose(attempt int) {
	t := p.tried[attempt]
	p.BaseCAS, p.CAS = t.base, t.unique
	p.inherit()
	p.ask(Accepting)
}

// ProposeBlind asks for accepts of a value that does not depend on what was
// there; also where there is but one acceptor.
func (p *Proposer) ProposeBlind() {
	p.Ballot = NextBallot(p.seen, p.MinCounter, p.Seat)
	p.Lineage = Lineage{Since: p.Ballot, Base: p.Ballot, Epoch: p.Epoch} // what is below it nobody knows
	p.ask(Accepting)
}

// ProposeAtNextBallot asks for accepts of a value on top of what this proposer had
// chosen last at a ballot, with the promises that went with it.
func (p *Proposer) ProposeAtNextBallot(last unkai.Ballot) {
	p.Ballot = last.Heir()
	if p.Lineage.Since == 0 {
		p.Lineage = Lineage{Since: p.Ballot, Base: last, Epoch: p.Epoch}
	}
	p.ask(Accepting)
}

func (p *Proposer) ask(phase Phase) {
	p.Phase, p.Votes = phase, Votes{FirstProposed: p.first}
}

// AbortPhase ends a phase that can no longer be enough: what comes next has to be
// above what was heard. Whoever was asked and has not certainly refused may
// still do what it was asked for; enough says that so many may have that what was
// proposed would be chosen.
func (p *Proposer) AbortPhase(asked quorum.Mask, enough bool) {
	p.ObserveBallot(p.Votes.MaxPromised)
	p.ObserveBallot(p.Ballot)
	held := asked &^ p.Votes.No
	if p.Phase == Accepting && held != 0 {
		p.ObserveBallot(p.Ballot.Heir()) // whoever accepted it has promised that
	}
	p.maybe = p.maybe || p.Phase == Accepting && enough
	if p.Phase != Accepting || held == 0 {
		return
	}
	p.tried = append(p.tried, attempt{p.Ballot, p.BaseCAS, p.CAS})
	if p.first == 0 {
		p.first, p.under, p.held = p.Ballot, p.Epoch, held
	} else {
		p.again = true
	}
}

// Attempts is how many values were proposed of which something may stand.
func (p *Proposer) Attempts() int { return len(p.tried) }

// IsInDoubt reports whether something that this round proposed may stand.
func (p *Proposer) IsInDoubt() bool { return p.first != 0 }

// MaybeChosen reports whether so many may have accepted something of this round that it
// was chosen by that, and seen. Else nobody has seen what is still as it was proposed.
func (p *Proposer) MaybeChosen() bool { return p.maybe }

// Outcome is what became of what a round has proposed without success.
type Outcome uint8

// The fates.
const (
	// OutcomeNotAccepted: no replica accepted anything.
	OutcomeNotAccepted Outcome = iota
	// OutcomeNotChosen: nothing was chosen, and will not be once this round has a value
	// chosen at the promised ballot, be it the one that stands.
	OutcomeNotChosen
	// OutcomeSurvived: a value that was proposed is the highest; it must be proposed again.
	OutcomeSurvived
	// OutcomeUnknown: something was accepted that may rest on what was proposed, or be in its
	// place; or it may have been forgotten since.
	OutcomeUnknown
)

// Outcome tells it from a prepare quorum's promises, the highest value of which has that cas
// unique; and of what stands which attempt it was, from 0 on.
//
// Where ballots do not tell it, uniques may. Every value but the first was made of another:
// those it came of are its line. What has the unique of an attempt is that, which another
// proposer has found and had accepted. What has a unique that was there before an attempt
// has not that attempt in its line, or it had a later unique; and what is not in the line
// of the highest value was not chosen, and is not once something of that line is.
func (p *Proposer) Outcome(unique uint64) (Outcome, int) {
	fate, last := p.fate(), len(p.tried)-1
	for i := range p.tried {
		if p.tried[i].ballot == p.Votes.MaxAccepted {
			return OutcomeSurvived, i
		}
	}
	if fate != OutcomeUnknown || unique == 0 {
		return fate, last
	}
	marked, older := true, false
	for i := last; i >= 0; i-- {
		if p.tried[i].unique == unique {
			return OutcomeSurvived, i
		}
		marked = marked && p.tried[i].unique != 0
		older = older || p.tried[i].base == unique
	}
	if marked && older {
		return OutcomeNotChosen, last
	}
	return OutcomeUnknown, last
}

// fate is what ballots tell.
//
// What was chosen comes after what was proposed, or is that, until it is forgotten; and
// every prepare quorum finds it, or the floor up to which it was forgotten, under later
// epochs too (docs/decisions/bucket-migration.md). So who finds only what was accepted before it, under
// no later epoch, knows that nothing of it was chosen. Under a later epoch a lower ballot
// may stand in its place.
func (p *Proposer) fate() Outcome {
	best := p.Votes.MaxAccepted
	switch {
	case p.first == 0:
		return OutcomeNotAccepted
	case best < p.first && p.Votes.PurgedUpTo < p.first && p.Votes.Epoch <= p.under:
		return OutcomeNotChosen
	case best < p.first:
		return OutcomeUnknown
	case !p.again && p.Epoch == p.under && p.held&^p.Votes.Unchanged == 0:
		// Whoever may hold it has promised nobody anything since, but this round
		// now: so nobody has seen it.
		return OutcomeNotChosen
	}
	return OutcomeUnknown
}

// Votes is who has answered what in one phase. Members are numbered as in the
// rule that decides when it is enough.
type Votes struct {
	Yes         quorum.Mask // promised or accepted; while confirming: hold Best
	No          quorum.Mask // certainly did not
	Unknown     quorum.Mask // may have
	MaxPromised unkai.Ballot
	// MaxAccepted is the ballot of the last thing accepted by those who have answered
	// (State.After), Epoch when that was, and At the first who holds it.
	MaxAccepted unkai.Ballot
	Epoch       unkai.Epoch
	Holder      int
	// FirstProposed is what the round proposed before, 0: nothing; Still are those whose
	// state was just what accepting that had left.
	FirstProposed unkai.Ballot
	Unchanged     quorum.Mask
	// PurgedUpTo is the ballot up to which somebody who holds nothing may have purged it.
	PurgedUpTo unkai.Ballot
}

// RecordVersion counts what member i holds, as an answer to Confirming.
func (t *Votes) RecordVersion(i int, s State) {
	switch {
	case s.IsNewerThan(t.Epoch, t.MaxAccepted) || t.Yes == 0 && t.No == 0:
		t.No |= t.Yes
		t.MaxAccepted, t.Epoch, t.Holder, t.Yes = s.Accepted, s.Epoch, i, quorum.Mask(0).With(i)
	case s.Accepted == t.MaxAccepted:
		t.Yes = t.Yes.With(i)
	default:
		t.No = t.No.With(i)
	}
	t.MaxPromised = max(t.MaxPromised, s.Promised)
}

// RecordPromise counts a promise of member i, which was in that state before, and whose
// bucket has forgotten things up to a floor.
func (t *Votes) RecordPromise(i int, was State, floor unkai.Ballot) {
	if was.Accepted == 0 {
		t.PurgedUpTo = max(t.PurgedUpTo, floor)
	}
	if t.Yes == 0 || was.IsNewerThan(t.Epoch, t.MaxAccepted) {
		t.MaxAccepted, t.Epoch, t.Holder = was.Accepted, was.Epoch, i
	}
	if was.Accepted == t.FirstProposed && was.Promised == t.FirstProposed.Heir() {
		t.Unchanged = t.Unchanged.With(i)
	}
	t.Yes = t.Yes.With(i)
}

// RecordAccept counts that member i has accepted.
func (t *Votes) RecordAccept(i int) { t.Yes = t.Yes.With(i) }

// RecordReject counts that member i did not, because it has promised more.
func (t *Votes) RecordReject(i int, promised unkai.Ballot) {
	t.No = t.No.With(i)
	t.MaxPromised = max(t.MaxPromised, promised)
}

// RecordFailure counts that member i certainly did not.
func (t *Votes) RecordFailure(i int) { t.No = t.No.With(i) }

// RecordUnknown counts that member i may have, or not.
func (t *Votes) RecordUnknown(i int) { t.Unknown = t.Unknown.With(i) }

// Responded are all of whom something is known.
func (t *Votes) Responded() quorum.Mask { return t.Yes | t.No | t.Unknown }
