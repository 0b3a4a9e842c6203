// Package paxos is the law by which managers decide the next topology: a chain
// of single decrees, each by Paxos (Lamport 2001, Paxos Made Simple). The decree
// of an epoch is decided by the managers that the topology of the epoch before
// names, so a change of the managers needs no steps of its own.
package paxos

import (
	"bytes"

	"unkai"
)

// Ballot orders the attempts to decide one epoch. The zero Ballot is before all.
type Ballot struct {
	Counter uint64       `json:"counter"`
	Node    unkai.NodeID `json:"node"`
}

// Less reports whether b comes before c.
func (b Ballot) Less(c Ballot) bool {
	return b.Counter < c.Counter || b.Counter == c.Counter && b.Node < c.Node
}

// NextBallot is a ballot of a node above another ballot.
func NextBallot(b Ballot, node unkai.NodeID) Ballot { return Ballot{b.Counter + 1, node} }

// State is what a manager must never forget about the epoch that is being
// decided. The zero State of an epoch is that of a manager that was asked
// nothing.
type State struct {
	Epoch    unkai.Epoch `json:"epoch"`
	Promised Ballot      `json:"promised"`
	Accepted Ballot      `json:"accepted"`
	Value    []byte      `json:"value,omitempty"` // at Accepted
}

// ForEpoch is the state about an epoch: a new one when it was about an earlier.
func (s State) ForEpoch(e unkai.Epoch) State {
	if s.Epoch != e {
		return State{Epoch: e}
	}
	return s
}

// Prepare is the state after a promise to take part in nothing below b, and
// whether it could be given. The same promise can be given again.
func (s State) Prepare(b Ballot) (State, bool) {
	if b.Less(s.Promised) || b == (Ballot{}) {
		return s, false
	}
	s.Promised = b
	return s, true
}

// Accept is the state after a value was accepted at b, and whether it could be. A
// ballot is for one value only.
func (s State) Accept(b Ballot, value []byte) (State, bool) {
	if b.Less(s.Promised) || b == (Ballot{}) || b == s.Accepted && !bytes.Equal(value, s.Value) {
		return s, false
	}
	s.Promised, s.Accepted, s.Value = b, b, value
	return s, true
}

// Majority is how many of n managers decide.
func Majority(n int) int { return n/2 + 1 }

// Proposer is one attempt to have a value decided: first promises are counted,
// then accepts.
type Proposer struct {
	Ballot   Ballot
	managers int
	value    []byte
	best     Ballot
	yes, no  int
	seen     Ballot
}

// NewProposer begins an attempt among so many managers, above what was seen.
func NewProposer(node unkai.NodeID, managers int, value []byte, seen Ballot) Proposer {
	return Proposer{Ballot: NextBallot(seen, node), managers: managers, value: value}
}

// RecordPromise counts a manager's promise and what it had accepted before.
func (p *Proposer) RecordPromise(s State) {
	p.yes++
	if p.best.Less(s.Accepted) {
		p.best, p.value = s.Accepted, s.Value
	}
}

// RecordAccept counts a manager that has accepted.
func (p *Proposer) RecordAccept() { p.yes++ }

// RecordReject counts a manager that did not do it, or that gave no answer; then
// promised is zero.
func (p *Proposer) RecordReject(promised Ballot) {
	p.no++
	if p.seen.Less(promised) {
		p.seen = promised
	}
}

// HasQuorum reports whether a majority has agreed.
func (p *Proposer) HasQuorum() bool { return p.yes >= Majority(p.managers) }

// IsQuorumImpossible reports whether no majority will agree any more.
func (p *Proposer) IsQuorumImpossible() bool { return p.managers-p.no < Majority(p.managers) }

// Value is what has to be proposed: what a manager had accepted at the highest
// ballot, else the proposer's own.
func (p *Proposer) Value() []byte { return p.value }

// AcceptedBallot is the ballot at which a manager had accepted Value; zero: none had accepted
// anything.
func (p *Proposer) AcceptedBallot() Ballot { return p.best }

// StartAccept goes on from promises to accepts.
func (p *Proposer) StartAccept() { p.yes, p.no = 0, 0 }

// MaxBallot is the highest ballot heard of; the next attempt must be above it.
func (p *Proposer) MaxBallot() Ballot {
	if p.seen.Less(p.Ballot) {
		return p.Ballot
	}
	return p.seen
}
