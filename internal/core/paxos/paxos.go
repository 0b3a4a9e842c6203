// Package paxos implements single-decree Paxos (Lamport 2001, Paxos Made Simple), which the
// managers use to decide the next topology. Each epoch is one Paxos instance. Its acceptors are the
// managers listed in the previous epoch's topology, so changing the managers needs no separate
// protocol.
package paxos

import (
	"bytes"

	"unkai/internal/core/kv"
)

// Ballot orders the attempts to decide one epoch. The zero Ballot is the lowest.
type Ballot struct {
	Counter uint64    `json:"counter"`
	Node    kv.NodeID `json:"node"`
}

// Less reports whether b comes before c.
func (b Ballot) Less(c Ballot) bool {
	return b.Counter < c.Counter || (b.Counter == c.Counter && b.Node < c.Node)
}

// NextBallot returns a ballot for node that is higher than b.
func NextBallot(b Ballot, node kv.NodeID) Ballot { return Ballot{b.Counter + 1, node} }

// State is the acceptor state that a manager must persist for the epoch being decided. A State with
// only Epoch set is that of a manager that has received no request.
type State struct {
	Epoch    kv.Epoch `json:"epoch"`
	Promised Ballot   `json:"promised"`
	Accepted Ballot   `json:"accepted"`
	Value    []byte   `json:"value,omitempty"` // Value accepted at ballot Accepted
}

// Precedes reports whether an acceptor had state s before it had state next.
func (s State) Precedes(next State) bool {
	if s.Epoch != next.Epoch {
		return s.Epoch < next.Epoch
	}
	return s.Promised.Less(next.Promised) || s.Accepted.Less(next.Accepted)
}

// ForEpoch returns s if it belongs to epoch e, or else an empty state for e.
func (s State) ForEpoch(e kv.Epoch) State {
	if s.Epoch != e {
		return State{Epoch: e}
	}
	return s
}

// Prepare returns the state after promising to reject ballots below b, and whether the promise is
// granted (phase 1). Repeating a promise succeeds.
func (s State) Prepare(b Ballot) (State, bool) {
	if b.Less(s.Promised) || b == (Ballot{}) {
		return s, false
	}
	s.Promised = b
	return s, true
}

// Accept returns the state after accepting value at ballot b, and whether it is accepted (phase 2).
// It rejects a different value for an already accepted ballot.
func (s State) Accept(b Ballot, value []byte) (State, bool) {
	changesValue := b == s.Accepted && !bytes.Equal(value, s.Value)
	if b.Less(s.Promised) || b == (Ballot{}) || changesValue {
		return s, false
	}
	s.Promised = b
	s.Accepted = b
	s.Value = value
	return s, true
}

// Majority returns the quorum size for n managers.
func Majority(n int) int { return n/2 + 1 }

// Proposer is one attempt to decide a value. It counts promises first, then accepts.
type Proposer struct {
	Ballot      Ballot
	managers    int    // The number of acceptors
	value       []byte // See Value
	maxAccepted Ballot // The highest accepted ballot in a promise
	yes, no     int    // The votes in the current phase
	maxPromised Ballot // The highest promise in a rejection
}

// NewProposer starts an attempt among the given number of managers, with a ballot above seen.
func NewProposer(node kv.NodeID, managers int, value []byte, seen Ballot) Proposer {
	return Proposer{Ballot: NextBallot(seen, node), managers: managers, value: value}
}

// RecordPromise records a manager's promise and its previously accepted value.
func (p *Proposer) RecordPromise(s State) {
	p.yes++
	if p.maxAccepted.Less(s.Accepted) {
		p.maxAccepted, p.value = s.Accepted, s.Value
	}
}

// RecordAccept records that a manager accepted the value.
func (p *Proposer) RecordAccept() { p.yes++ }

// RecordReject records that a manager rejected the request. promised is zero if the manager did not
// respond.
func (p *Proposer) RecordReject(promised Ballot) {
	p.no++
	if p.maxPromised.Less(promised) {
		p.maxPromised = promised
	}
}

// HasQuorum reports whether a majority has agreed.
func (p *Proposer) HasQuorum() bool { return p.yes >= Majority(p.managers) }

// IsQuorumImpossible reports whether too many managers have rejected the request for a majority to
// agree.
func (p *Proposer) IsQuorumImpossible() bool { return p.managers-p.no < Majority(p.managers) }

// Value returns the value to propose: the one accepted at the highest ballot, or the proposer's own
// if no manager had accepted one.
func (p *Proposer) Value() []byte { return p.value }

// AcceptedBallot returns the ballot at which a manager had accepted Value, or zero if none had
// accepted a value.
func (p *Proposer) AcceptedBallot() Ballot { return p.maxAccepted }

// StartAccept moves from phase 1 to phase 2.
func (p *Proposer) StartAccept() { p.yes, p.no = 0, 0 }

// MaxBallot returns the highest ballot observed. The next attempt must use a higher one.
func (p *Proposer) MaxBallot() Ballot {
	if p.maxPromised.Less(p.Ballot) {
		return p.Ballot
	}
	return p.maxPromised
}
