package replica

import (
	"unkai/internal/core/invariants"
	"unkai/internal/store"
)

// The write path calls these checks only if invariants.Enabled is set.
//
// They apply to strong keys, whose replica is a Paxos acceptor. Records with causal metadata belong to
// always-writable keys, and have no promises. A proposer may use a ballot below its own piggybacked promise
// (register.State.IsReservedFor).

// checkWrite checks that the caller holds the key lock, and that an acceptor's ballots only rise.
func checkWrite(c *Call, l *keyLock, old *store.ReadResult, next *store.Record) {
	if l.TryLock() {
		invariants.Fail("key %q is written without its lock", c.Key)
	}
	if old.CausalMetaLen > 0 || len(next.CausalMeta) > 0 {
		return
	}
	prev := &old.Record
	isBelowPromise := next.Ballot != prev.Ballot && next.Ballot < prev.Promise
	breaksPromise := isBelowPromise && !registerState(old, 0).IsReservedFor(next.Ballot)
	if next.Promise < prev.Promise || breaksPromise {
		invariants.Fail("key %q has promised %v, but stores ballot %v and promise %v",
			c.Key, prev.Promise, next.Ballot, next.Promise)
	}
}

// checkRepeatedBallot checks that a ballot is used for one value only.
func checkRepeatedBallot(c *Call, stored *store.ReadResult) {
	item := &stored.Record.Item
	isSameBallot := stored.CausalMetaLen == 0 && stored.Record.Ballot == c.Ballot
	if isSameBallot && (item.CAS != c.Item.CAS || item.Expiry != c.Item.Expiry) {
		invariants.Fail("ballot %v proposes two values for key %q", c.Ballot, c.Key)
	}
}
