package register

import (
	"slices"

	"unkai/internal/core/kv"
)

// maxVolatilePromises limits the entries of one VolatilePromises. It is small because find searches them
// linearly. Any limit is safe, because Promise covers a dropped entry with the ceiling.
const maxVolatilePromises = 16

// VolatilePromises holds, in memory, an acceptor's promises for keys without a value. An acceptor may
// always promise more than it was asked to. So a promise that it drops or loses in a restart is covered by
// a ceiling, which counts as promised for all such keys. The zero value is empty.
//
// A promise in memory saves the prepare of a new key its fsync. A replica has one VolatilePromises for each
// of its key locks.
type VolatilePromises struct {
	ceiling kv.Ballot
	entries []volatilePromise // Oldest first
}

type volatilePromise struct {
	key    string
	ballot kv.Ballot
}

// IsCeiling reports whether a promise is a ceiling. Its seat is then 0, which no proposer has.
func IsCeiling(promised kv.Ballot) bool { return promised != 0 && promised.Seat() == 0 }

// RaiseCeiling promises all ballots up to a counter. After a restart, the acceptor must pass a counter that
// it persisted before it called Promise.
func (v *VolatilePromises) RaiseCeiling(counter uint64) {
	v.ceiling = max(v.ceiling, Ceiling(counter))
}

// Ceiling returns the promise that covers all ballots up to a counter.
func Ceiling(counter uint64) kv.Ballot { return kv.MakeBallot(min(counter+1, MaxCounter), 0) }

// Apply adds a key's volatile promise to its stored state.
func (v *VolatilePromises) Apply(key []byte, s State) State {
	if !s.needsVolatilePromise() { // Saves the search
		return s
	}
	promise := v.ceiling
	if i := v.find(key); i >= 0 {
		promise = max(promise, v.entries[i].ballot)
	}
	return s.WithVolatilePromise(promise)
}

// WithVolatilePromise adds a promise from memory to a stored state.
func (s State) WithVolatilePromise(b kv.Ballot) State {
	if s.needsVolatilePromise() {
		s.Promised = max(s.Promised, b)
	}
	return s
}

// needsVolatilePromise reports whether a promise in memory still applies. It ends when a prepare or an accept
// stores a higher one beside a value. It outlasts a record that repair has copied, because such a record
// promises only its own ballot.
func (s State) needsVolatilePromise() bool { return s.Accepted == 0 || s.Promised == s.Accepted }

// Promise records a ballot that State.Prepare has allowed.
func (v *VolatilePromises) Promise(key []byte, b kv.Ballot) {
	v.Forget(key, b)
	if len(v.entries) == maxVolatilePromises {
		v.RaiseCeiling(v.entries[0].ballot.Counter())
		v.entries = slices.Delete(v.entries, 0, 1)
	}
	v.entries = append(v.entries, volatilePromise{string(key), b})
}

// Forget removes a key's promise if the stored promise covers it.
func (v *VolatilePromises) Forget(key []byte, stored kv.Ballot) {
	if i := v.find(key); i >= 0 && v.entries[i].ballot <= stored {
		v.entries = slices.Delete(v.entries, i, i+1)
	}
}

func (v *VolatilePromises) find(key []byte) int {
	return slices.IndexFunc(v.entries, func(e volatilePromise) bool { return e.key == string(key) })
}
