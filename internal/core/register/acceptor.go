// Package register is the acceptor of the CASPaxos register (Rystsov 2018) behind each strong (linearizable) key,
// with flexible quorums (Howard, Malkhi and Spiegelman 2016). Its rules are pure functions. Package round is the
// proposer, and its model checker covers both.
//
// A replica keeps one [State] for each key. An accept can carry a piggybacked promise for its ballot's heir
// ([kv.Ballot.Heir]). [VolatilePromises] defines volatile promises and their ceiling.
package register

import "unkai/internal/core/kv"

// State is the state that an acceptor must persist for a key, apart from the value.
//
// Invariant: Accepted ≤ Promised.
type State struct {
	Promised kv.Ballot // Lower ballots are rejected, unless IsReservedFor applies
	Accepted kv.Ballot // Ballot of the stored value; 0 if there is none
	// Epoch is the epoch in which the value was accepted. The caller of Accept sets it.
	Epoch kv.Epoch
}

// IsNewerThan reports whether the value in s is newer than one accepted in epoch e at ballot b. The
// epoch takes precedence. A replica that was partitioned while its bucket migrated may hold an
// unchosen proposal with a higher ballot than the others have seen. The order is sound because
// every chosen value is accepted in the later epoch before reads switch to it (Topology.IsCopied),
// and nothing is chosen in an earlier epoch after that.
func (s State) IsNewerThan(e kv.Epoch, b kv.Ballot) bool {
	return s.Epoch > e || (s.Epoch == e && s.Accepted > b)
}

// WithMinBallot treats the bucket's minimum ballot as promised for a key without a record. A
// delayed message then cannot resurrect a purged key or repeat a CAS unique. A key with a record
// does not need this: it was accepted above the minimum ballot at the time, and later purges were
// of other keys. The caller applies WithMinBallot if s has no accepted value.
func (s State) WithMinBallot(minBallot kv.Ballot) State {
	s.Promised = max(s.Promised, minBallot)
	return s
}

// Accept returns the acceptor's state after accepting ballot b, and whether it accepts (phase 2;
// Rystsov 2018, §2.2). The accept also promises ballot next to the same proposer. This is enough
// for the next change, because a write quorum is a prepare quorum when W > N/2.
//
// A ballot equal to the promise belongs to the promised proposer. A ballot is never used for two
// values, so an already accepted ballot is a duplicate message. It succeeds without a change,
// unless another proposer has since received a promise.
func (s State) Accept(b, next kv.Ballot) (State, bool) {
	switch {
	case b == 0:
		return s, false
	case b == s.Accepted:
		return s, s.Promised == max(b, next)
	case s.IsReservedFor(b):
		next = b.Heir()
	case b < s.Promised:
		return s, false
	}
	return State{Promised: max(b, next), Accepted: b}, true
}

// AcceptOnto is Accept on the condition that the acceptor still holds the value of ballot base, or no value
// if base is 0. That combines both phases in one step, if the acceptor completes a prepare quorum.
func (s State) AcceptOnto(base, b, next kv.Ballot) (State, bool) {
	if s.Accepted != base && s.Accepted != b {
		return s, false
	}
	return s.Accept(b, next)
}

// IsReservedFor reports whether b lies between the accepted ballot and its piggybacked promise, and
// belongs to their proposer. The promise keeps all other proposers out of that range, so this one can
// use any ballot in it. A prepare that follows b is at least a Stride above b, and so ends the range.
func (s State) IsReservedFor(b kv.Ballot) bool {
	isInRange := s.Accepted < b && b < s.Promised
	return b.Seat() == s.Accepted.Seat() && isInRange && s.Promised == s.Accepted.Heir()
}

// Prepare returns the acceptor's state after promising ballot b, and whether it promises (phase 1).
func (s State) Prepare(b kv.Ballot) (State, bool) {
	if b <= s.Promised {
		return s, false
	}
	s.Promised = b
	return s, true
}

// ConfirmsPurge reports whether the acceptor has the tombstone of ballot b, or acts as if it had purged it.
// If all acceptors confirm, none returns an earlier value to a prepare above b.
//
// A later value is not enough. The acceptor may never have had the tombstone, so that value, or another
// one in flight, may be derived from the deleted one.
func (s State) ConfirmsPurge(b kv.Ballot) bool {
	return s.Accepted == b || (s.Accepted == 0 && s.Promised >= b)
}

// MaxCounter is the highest ballot counter. Replicas reject higher counters, and coordinators stay below it. The
// rest of the range lets AdvanceBallot add a step without wrapping around.
const MaxCounter = 7 << 45

// MaxSharedCounter is the highest counter that a node adopts from another one for unrelated keys. A node
// that is running out of ballots then does not use up those of the others.
const MaxSharedCounter = MaxCounter / 4 * 3

// AdvanceBallot returns the ballot of a seat that is step counters above counter. It never wraps around.
// At the end of the range it returns a ballot above MaxCounter.
func AdvanceBallot(counter, step uint64, seat kv.Seat) kv.Ballot {
	return kv.MakeBallot(min(counter, MaxCounter)+step, seat)
}

// ClockCounter returns a ballot counter that grows with the time now, in Unix milliseconds. If
// clocks roughly agree, a coordinator whose replica missed another coordinator's recent ballots
// still outbids them on its first try. Safety does not depend on it.
func ClockCounter(now int64) uint64 {
	const (
		origin      = 1_704_067_200_000 // 2024-01-01 in Unix milliseconds
		msPerStride = 16                // 64,000 counters per second, which reach maxCounter in 2093
		maxCounter  = 1 << 47           // Half of the counter range, however wrong the clock is
	)
	return min(uint64(max(now-origin, 0))/msPerStride*kv.Stride, maxCounter)
}
