// Package coordinator runs operations on strong (linearizable) keys. It drives the CASPaxos state
// machines of internal/core/register; docs/decisions/strong-keys.md gives the safety argument.
//
// # Rounds
//
// A key has one round at a time on each coordinator. A round (round_steps.go):
//
//  1. reads the key from the local replica;
//  2. applies the queued operations in order;
//  3. runs phase 1 (prepare) and applies them again to the highest value found. It skips this
//     step for a blind write, or if the promise was piggybacked on its own last accept;
//  4. runs phase 2 (accept) once for all the operations.
//
// Steps 3 and 4 wait until no other reachable node runs a round in the bucket (turn.go).
//
// A round that changes nothing only confirms that the local value is chosen. A plain read needs no
// round if a quorum holds the same version (direct_read.go). Such reads go to the nearest replicas
// (read_replicas.go), share one message per node (read_quota.go), and precede later operations on
// their key (read_order.go). A value that no operation needs is neither read nor sent (kept_value.go).
//
// # Invariants
//
//   - A result is returned only if the value it depends on is chosen.
//   - A ballot is persisted as reserved before it is sent, and is used for one value (ballots.go).
//   - If a replica may have accepted a failed proposal, the round determines its outcome before it
//     proposes again (in_doubt.go, lineage_trace.go). If it cannot, the write is in doubt.
//   - A task points into its batch, so a leader accesses it only in state taskApplying.
//
// # Goroutines
//
// Each call to Do runs a worker in the caller's goroutine. The worker of a key's first operation
// leads the round (flat combining). Later operations queue, and the first of them leads the next
// round. Replicas that respond synchronously cause no goroutine switch. Other responses, and timers,
// post an event to the leader. If a worker times out, a new goroutine adopts each of its rounds.
//
// # Locks
//
// A stripe's lock guards its rounds, their queues and its ballot cache. quorumCall.mu guards the
// votes, worker.mu the event queue, and reservation.mu the write of a new reservation. This package
// never holds two of them at once, and holds none while it calls or waits for a replica.
package coordinator
