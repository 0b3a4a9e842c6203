// Package round is the proposer of a strong key's CASPaxos register, as a pure state machine. Package register
// is the acceptor. docs/decisions/strong-keys.md gives the reasons for the design.
//
// A [Round] runs a list of operations on one key. A [Read] serves a plain read without a round. Both are small
// values that can be copied and compared. Their driver, which is the coordinator or the model checker, executes
// the current [Action] and reports the result as an event. The driver owns the values, the operations, the
// messages and the timers. It makes no decision that safety depends on.
//
// # Terms
//
//   - A round is one execution of CASPaxos on one key. It reads the key, applies a list of operations, and replicates
//     the result.
//   - A member is a replica of the key, identified by its index in the route. It is fenced if it is in another
//     epoch than the request. An avoided member is slow, so a phase need not wait for it.
//   - A full replica rejects writes that need more space, but keeps a reserve for deletes.
//   - A try is one pass from loading the [View] to the round's end or to a failure.
//   - A rival is another coordinator that runs a round on the same key.
//   - A shortcut is a proposal without a separate phase 1.
//   - [Beliefs] are what the node assumes about the other nodes. Safety does not depend on them.
//   - A [Version] identifies one accepted value, so replicas can compare values without sending them.
//   - A value is chosen when a write quorum has accepted it at one ballot.
//   - The base is the record to which the operations are applied. A write-back is an accept of the unchanged base.
//   - A ballot is unsettled if a write quorum or the local replica may lack its proposal.
//   - An attempt is a proposal that changes the key, has missed its quorum, and may be on some replica. A round
//     with an attempt is in doubt.
//   - Package register defines piggybacked and volatile promises. A direct read is a [Read].
//   - [Action] describes each step below, such as an Offer. [Outcome] and [Cause] describe a round's end. A [Tally]
//     counts the responses of a phase, and [Effect] classifies what the operations have done.
//
// # Transitions
//
//	LoadView ─▶ ReadLocal ─▶ Apply ─┬─ one replica ─▶ AcceptAlone ──────────────────────┐
//	   ▲                            ├─ no change ───▶ Confirm ─┬─ chosen ───────────────┤
//	   │                            ▼                          │                        │
//	   │  (in doubt) ─────────▶ AcquireTurn ◀──────────────────┘                        ▼
//	   │                            ├─ owned or blind ───────────────────▶ Accept ─▶ Finish
//	   │                            ├─ new key ─▶ PromiseLocally ─▶ Offer ──▲           ▲
//	   │                            └─▶ Prepare ─▶ Apply or Restore ────────┴─ chosen ──┘
//	   └── Retry, BackOff ◀── Save, after an attempt ◀── any phase that misses its quorum
//
// The files follow that order: start.go, confirm.go, prepare.go, accept.go and retry.go. doubt.go resolves
// attempts, and full_replicas.go keeps reads and deletes available on full disks. effect.go classifies the operations.
//
// # Safety rules
//
//  1. A ballot is used for one value. Each proposer has its own seat, and [Memory] covers its earlier ballots.
//  2. A value that depends on its base is proposed at a ballot that a prepare quorum has promised, and the base
//     is the newest value that this quorum had accepted (Lamport's P2c). start.go has the four shortcuts.
//  3. A result is returned only if the value that it depends on is chosen. The exception is a flushed attempt on
//     a cache, which can count as stored and evicted (eviction.go).
//  4. The operations are applied again only if no attempt has taken effect (doubt.go).
//  5. A record is judged by the topology in whose epoch it was requested.
//
// # What the driver must guarantee
//
//   - It runs one round per key at a time, and gives each the Memory of the earlier ones.
//   - It fixes a round's operations before it executes ReadLocal. It may remove some later, but adds none.
//     It runs a removed operation in another round only if this one was not in doubt at the removal.
//   - It persists an upper bound on a ballot's counter before it sends the ballot.
//   - It delivers a request at most once.
//   - It applies a request to its own replica, or records the failure, before it reports the phase's [Tally].
package round
