package register

import (
	"unkai"
	"unkai/internal/core/quorum"
)

// Phase identifies the request that a proposer sends to the replicas.
type Phase uint8

// A round starts from the state of one replica. It may skip or repeat any phase.
const (
	// Confirming reads the replicas' versions to check that a value is chosen.
	Confirming Phase = iota
	// Preparing is Paxos phase 1: it collects promises and previously accepted values.
	Preparing
	// Accepting is Paxos phase 2: it proposes a value.
	Accepting
)

// Proposer holds the state of one coordinator's round on one key. A zero Proposer with Seat set is
// ready for StartRound.
//
// Safety depends on these rules:
//   - A ballot is used for only one value. Each proposer has its own seat and runs one round per
//     key at a time. MinCounter covers the counters of failed rounds and of earlier process runs.
//   - A value that depends on the previous one is proposed at a ballot that a prepare quorum has
//     promised, and is derived from the highest value that quorum had accepted (Lamport's P2c). The
//     promises come from phase 1 or are piggybacked on the proposer's last accept. A single
//     acceptor needs none.
//   - A blind write needs no promise, because it may follow any value with a lower ballot.
//   - A failed proposal that a replica may have accepted is not retried until a prepare quorum has
//     shown its Outcome. No result that contradicts it is returned until a value with a higher
//     ballot is chosen.
type Proposer struct {
	Seat       unkai.Seat
	MinCounter uint64 // Counters up to this one may already have been used with Seat
	// Epoch is the bucket epoch for the next phase. It never decreases within a round.
	Epoch unkai.Epoch

	// CAS is the CAS unique of the proposed value if this round generated it, or else 0. BaseCAS is
	// the unique of the value it was derived from, or 0. A generated unique identifies one value: a
	// touch keeps it, and any other change gets a new one. A unique that a client chose may repeat.
	BaseCAS, CAS uint64

	// Lineage describes the proposed value. It carries over to the next round.
	Lineage Lineage

	Phase  Phase
	Ballot unkai.Ballot // Ballot of the current prepare or accept
	Votes  Votes

	maxSeen unkai.Ballot // Highest promise observed
	// firstBallot is the lowest ballot of this round that a replica may have accepted, or 0 if
	// there is none.
	firstBallot  unkai.Ballot
	firstEpoch   unkai.Epoch // Epoch in which firstBallot was proposed
	firstHolders quorum.Mask // Replicas that may have accepted firstBallot
	failedAgain  bool        // Another proposal failed after firstBallot
	maybeChosen  bool        // A write quorum may have accepted one of the attempts
	mayBeSeen    bool        // Another proposer may have found firstBallot in a prepare
	attempts     []attempt   // Oldest first
}

// attempt is a failed proposal that some replica may have accepted.
type attempt struct {
	ballot       unkai.Ballot
	baseCAS, cas uint64
}

// StartRound starts a round from the state of one replica.
func (p *Proposer) StartRound(local State) {
	p.maxSeen, p.Ballot, p.firstBallot, p.firstEpoch, p.firstHolders, p.failedAgain, p.maybeChosen = max(local.Promised, local.Accepted), 0, 0, 0, 0, false, false
	p.BaseCAS, p.CAS, p.attempts = 0, 0, p.attempts[:0]
	p.mayBeSeen = false
}

// ObserveBallot records b so that later ballots are higher.
func (p *Proposer) ObserveBallot(b unkai.Ballot) { p.maxSeen = max(p.maxSeen, b) }

// Confirm starts the Confirming phase.
func (p *Proposer) Confirm() { p.startPhase(Confirming) }

// Prepare starts phase 1 with a new ballot.
func (p *Proposer) Prepare() {
	p.startPhase(Preparing)
	p.Ballot = NextBallot(p.maxSeen, p.MinCounter, p.Seat)
	p.maxSeen = p.Ballot
}

// Propose starts phase 2 for a new value derived from the highest value found in phase 1.
func (p *Proposer) Propose() {
	p.updateLineage()
	p.startPhase(Accepting)
}

// Repropose starts phase 2 for the highest value found in phase 1. That value is the given attempt
// (see Outcome) or is derived from it (see TraceLineage).
func (p *Proposer) Repropose(attempt int) {
	t := p.attempts[attempt]
	p.BaseCAS, p.CAS = t.baseCAS, t.cas
	p.updateLineage()
	p.startPhase(Accepting)
}

// ProposeBlind starts phase 2 without promises. It is for a value that does not depend on the
// previous one.
func (p *Proposer) ProposeBlind() {
	p.Ballot = NextBallot(p.maxSeen, p.MinCounter, p.Seat)
	p.Lineage = Lineage{Since: p.Ballot, Base: p.Ballot, Epoch: p.Epoch} // The preceding value is unknown
	p.startPhase(Accepting)
}

// ProposeAlone starts phase 2 for a key with a single acceptor. It uses up step counters.
func (p *Proposer) ProposeAlone(step uint64) {
	p.Ballot = AdvanceBallot(max(p.maxSeen.Counter(), p.MinCounter), step, p.Seat)
	p.startPhase(Accepting)
}

// ProposeAtNextBallot starts phase 2 for a value derived from the one that this proposer got chosen
// at ballot last. It uses the promises piggybacked on that accept. It uses up step counters, from 1
// to unkai.Stride.
func (p *Proposer) ProposeAtNextBallot(last unkai.Ballot, step uint64) {
	p.Ballot = AdvanceBallot(last.Counter(), step, last.Seat())
	if p.Lineage.Since == 0 {
		p.Lineage = Lineage{Since: p.Ballot, Base: last, Epoch: p.Epoch}
	}
	p.startPhase(Accepting)
}

func (p *Proposer) startPhase(phase Phase) {
	if p.Phase == Preparing && p.firstHolders&^p.Votes.No&^p.Votes.Unchanged != 0 {
		p.mayBeSeen = true
	}
	p.Phase, p.Votes = phase, Votes{FirstProposed: p.firstBallot}
}

// AbortPhase ends a phase that can no longer reach a quorum. Later ballots are higher than any it
// observed. Every replica in sent that has not definitely rejected the request may still execute
// it. mayHaveQuorum reports whether those replicas are enough to choose the value.
func (p *Proposer) AbortPhase(sent quorum.Mask, mayHaveQuorum bool) {
	p.ObserveBallot(p.Votes.MaxPromised)
	p.ObserveBallot(p.Ballot)
	holders := sent &^ p.Votes.No
	if p.Phase == Accepting && holders != 0 {
		p.ObserveBallot(p.Ballot.Heir()) // A replica that accepted it also promised the next ballot
	}
	p.maybeChosen = p.maybeChosen || p.Phase == Accepting && mayHaveQuorum
	if p.Phase != Accepting || holders == 0 {
		return
	}
	p.attempts = append(p.attempts, attempt{p.Ballot, p.BaseCAS, p.CAS})
	if p.firstBallot == 0 {
		p.firstBallot, p.firstEpoch, p.firstHolders = p.Ballot, p.Epoch, holders
	} else {
		p.failedAgain = true
	}
}

// Attempts returns the number of failed proposals that a replica may have accepted.
func (p *Proposer) Attempts() int { return len(p.attempts) }

// IsInDoubt reports whether a failed proposal of this round may still take effect.
func (p *Proposer) IsInDoubt() bool { return p.firstBallot != 0 }

// FirstEpoch returns the epoch of the first failed proposal.
func (p *Proposer) FirstEpoch() unkai.Epoch { return p.firstEpoch }

// IsUnseen reports whether no other node can have seen the round's only failed proposal: no quorum has
// accepted it, and its holders have since promised ballots to this proposer alone.
func (p *Proposer) IsUnseen() bool {
	return !p.maybeChosen && !p.mayBeSeen && !p.failedAgain && p.firstHolders&^p.Votes.Unchanged == 0
}

// Outcome is the result of a round's failed proposals.
type Outcome uint8

// The possible outcomes.
const (
	// OutcomeNotAccepted means that no replica accepted a proposal.
	OutcomeNotAccepted Outcome = iota
	// OutcomeNotChosen means that no proposal was chosen. None can be once this round gets any
	// value chosen at the promised ballot.
	OutcomeNotChosen
	// OutcomeSurvived means that a proposal is the highest value and must be proposed again.
	OutcomeSurvived
	// OutcomeUnknown means that a later value may be derived from a proposal or may have replaced
	// it, or that the proposal may have been purged.
	OutcomeUnknown
)

// Outcome determines the outcome from the promises of a prepare quorum. cas is the CAS unique of
// the highest value found. With OutcomeSurvived, the second result is the index of the attempt.
// After OutcomeUnknown, TraceLineage may still determine the outcome.
//
// CAS uniques can decide cases that ballots cannot. A value with an attempt's unique is that
// attempt, re-proposed by another proposer. A value with the unique of an attempt's base is not
// derived from an attempt, or it would have a later unique. An attempt that is not an ancestor of
// the highest value was not chosen, and cannot be once that value or a descendant is chosen.
func (p *Proposer) Outcome(cas uint64) (Outcome, int) {
	outcome, last := p.outcomeFromBallots(), len(p.attempts)-1
	for i := range p.attempts {
		if p.attempts[i].ballot == p.Votes.MaxAccepted {
			return OutcomeSurvived, i
		}
	}
	if outcome != OutcomeUnknown || cas == 0 {
		return outcome, last
	}
	allHaveCAS, isBase := true, false
	for i := last; i >= 0; i-- {
		if p.attempts[i].cas == cas {
			return OutcomeSurvived, i
		}
		allHaveCAS = allHaveCAS && p.attempts[i].cas != 0
		isBase = isBase || p.attempts[i].baseCAS == cas
	}
	if allHaveCAS && isBase {
		return OutcomeNotChosen, last
	}
	return OutcomeUnknown, last
}

// outcomeFromBallots determines the outcome from ballots and epochs alone.
//
// If a proposal was chosen, every prepare quorum finds it, a later value, or a minimum ballot left
// by its purge. This also holds in later epochs (docs/decisions/bucket-migration.md). So if the
// quorum holds only lower ballots from no later epoch, the proposal was not chosen. A lower ballot
// from a later epoch may have replaced it.
func (p *Proposer) outcomeFromBallots() Outcome {
	highest := p.Votes.MaxAccepted
	mayBePurged := p.Votes.PurgedUpTo >= p.firstBallot && !p.Votes.RulesOutPurge
	switch {
	case p.firstBallot == 0:
		return OutcomeNotAccepted
	case highest < p.firstBallot && !mayBePurged && p.Votes.Epoch <= p.firstEpoch:
		return OutcomeNotChosen
	case highest < p.firstBallot:
		return OutcomeUnknown
	case p.Epoch == p.firstEpoch && p.IsUnseen():
		return OutcomeNotChosen
	}
	return OutcomeUnknown
}

// Votes records the responses of one phase. Members are numbered as in the phase's quorum.Rule.
type Votes struct {
	Yes         quorum.Mask // Promised or accepted; when confirming, hold MaxAccepted
	No          quorum.Mask // Definitely did not
	Unknown     quorum.Mask // May have promised or accepted
	MaxPromised unkai.Ballot
	// MaxAccepted and Epoch identify the newest version in the responses (see State.IsNewerThan).
	// Holder is the first member that reported it.
	MaxAccepted unkai.Ballot
	Epoch       unkai.Epoch
	Holder      int
	// FirstProposed is the ballot of the round's first failed proposal, or 0. Unchanged holds the
	// members whose state has not changed since they accepted it.
	FirstProposed unkai.Ballot
	Unchanged     quorum.Mask
	// PurgedUpTo is the highest ballot that a member without a record may have purged.
	PurgedUpTo unkai.Ballot
	// RulesOutPurge means that the round is still in its first epoch, and that the replica from which it
	// started has confirmed no purge of the key since. A purge needs every replica, so none has hidden a proposal.
	RulesOutPurge bool
}

// RecordVersion records member i's response in the Confirming phase.
func (v *Votes) RecordVersion(i int, s State) {
	switch {
	case s.IsNewerThan(v.Epoch, v.MaxAccepted) || v.Yes == 0:
		v.No |= v.Yes
		v.MaxAccepted, v.Epoch, v.Holder, v.Yes = s.Accepted, s.Epoch, i, quorum.Mask(0).With(i)
	case s.Accepted == v.MaxAccepted:
		v.Yes = v.Yes.With(i)
	default:
		v.No = v.No.With(i)
	}
	v.MaxPromised = max(v.MaxPromised, s.Promised)
}

// RecordPromise records a promise from member i. prev is the member's state before the promise, and
// minBallot is the ballot up to which its bucket has purged records.
func (v *Votes) RecordPromise(i int, prev State, minBallot unkai.Ballot) {
	if prev.Accepted == 0 {
		v.PurgedUpTo = max(v.PurgedUpTo, minBallot)
	}
	if v.Yes == 0 || prev.IsNewerThan(v.Epoch, v.MaxAccepted) {
		v.MaxAccepted, v.Epoch, v.Holder = prev.Accepted, prev.Epoch, i
	}
	if prev.Accepted == v.FirstProposed && prev.Promised.Seat() == v.FirstProposed.Seat() {
		v.Unchanged = v.Unchanged.With(i)
	}
	v.Yes = v.Yes.With(i)
}

// RecordAccept records that member i accepted the value.
func (v *Votes) RecordAccept(i int) { v.Yes = v.Yes.With(i) }

// RecordReject records that member i rejected the request because it promised a higher ballot.
func (v *Votes) RecordReject(i int, promised unkai.Ballot) {
	v.No = v.No.With(i)
	v.MaxPromised = max(v.MaxPromised, promised)
}

// RecordFailure records that member i definitely did not execute the request.
func (v *Votes) RecordFailure(i int) { v.No = v.No.With(i) }

// RecordUnknown records that member i may or may not have executed the request.
func (v *Votes) RecordUnknown(i int) { v.Unknown = v.Unknown.With(i) }

// Responded returns the members that have a recorded response.
func (v *Votes) Responded() quorum.Mask { return v.Yes | v.No | v.Unknown }
