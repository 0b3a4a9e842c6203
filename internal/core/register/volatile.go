package register

import (
	"slices"

	"unkai"
)

// maxVolatilePromises limits the entries of one VolatilePromises.
const maxVolatilePromises = 16

// VolatilePromises holds, in memory, an acceptor's promises for keys without a value. An acceptor may
// always promise more than it was asked to. So a promise that it drops or loses in a restart is covered by
// a ceiling, which counts as promised for all such keys. The zero value is empty.
type VolatilePromises struct {
	ceiling unkai.Ballot
	entries []volatilePromise // Oldest first
}

type volatilePromise struct {
	key    string
	ballot unkai.Ballot
}

// IsCeiling reports whether a promise is a ceiling. No proposer has seat 0.
func IsCeiling(promised unkai.Ballot) bool { return promised != 0 && promised.Seat() == 0 }

// RaiseCeiling promises all ballots up to a counter. After a restart, the acceptor must pass a counter that
// it persisted before it called Promise.
func (v *VolatilePromises) RaiseCeiling(counter uint64) {
	v.ceiling = max(v.ceiling, unkai.MakeBallot(min(counter+1, MaxCounter), 0))
}

// Apply adds the volatile promise to a key's stored state. That promise ends when a prepare or an accept
// stores a higher one beside a value. It outlasts a record that repair has copied, because such a record
// promises only its own ballot.
func (v *VolatilePromises) Apply(key []byte, s State) State {
	if s.Accepted != 0 && s.Promised != s.Accepted {
		return s
	}
	s.Promised = max(s.Promised, v.ceiling)
	if i := v.find(key); i >= 0 {
		s.Promised = max(s.Promised, v.entries[i].ballot)
	}
	return s
}

// Promise records a ballot that State.Prepare has allowed.
func (v *VolatilePromises) Promise(key []byte, b unkai.Ballot) {
	v.Forget(key, b)
	if len(v.entries) == maxVolatilePromises {
		v.RaiseCeiling(v.entries[0].ballot.Counter())
		v.entries = slices.Delete(v.entries, 0, 1)
	}
	v.entries = append(v.entries, volatilePromise{string(key), b})
}

// Forget removes a key's promise if the stored promise covers it.
func (v *VolatilePromises) Forget(key []byte, stored unkai.Ballot) {
	if i := v.find(key); i >= 0 && v.entries[i].ballot <= stored {
		v.entries = slices.Delete(v.entries, i, i+1)
	}
}

func (v *VolatilePromises) find(key []byte) int {
	return slices.IndexFunc(v.entries, func(e volatilePromise) bool { return e.key == string(key) })
}

// AcceptOffer combines both phases where two acceptors form a prepare quorum. The proposer's own acceptor
// has no value and has promised b. If this one has none either, the two complete phase 1, so it may accept.
//
// The proposer's acceptor must accept only after another one has. Otherwise it could outrank a chosen value
// that it has missed.
func (s State) AcceptOffer(b, next unkai.Ballot) (State, bool) { return s.AcceptOnto(0, b, next) }
