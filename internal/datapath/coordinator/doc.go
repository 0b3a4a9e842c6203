// Package coordinator runs operations on strong (linearizable) keys. It executes the actions of the state machines in
// internal/core/round, which make every decision that safety depends on. This package has the queues, buffers,
// goroutines and timers.
//
// # Terms
//
//   - Package round defines rounds, tries, attempts, bases, rivals, shortcuts and beliefs, and the [round.Tally] of a
//     phase. Package handover defines turns and permits, and package register volatile promises and their ceiling.
//   - A task is one operation of a [kv.Batch] (queue.go).
//   - A worker is the goroutine that runs a batch (worker.go). It detaches, or stops handling events, if its batch
//     times out.
//   - A driver runs the rounds of one key, one at a time. Each round serves the tasks that were queued when it
//     started, up to a limit (driver.go, actions.go).
//   - A driver's leader is the worker that currently runs it.
//   - A stripe is one slot of the hash table of drivers (stripe.go).
//   - A direct read is a [round.Read]. Its follower is the batch's next task on the same key.
//   - An operation is deferred if its value exceeds the batch's [Budget]. It returns only the size, and the router
//     repeats it.
//   - A quorum call is the messages of one phase (quorum_call.go).
//   - Other goroutines notify a worker with an [event]. A hot key's next round can wait for its writers ([roundDelay]).
//
// A plain read needs no round if a quorum holds the same version (direct_read.go). Such reads go to the nearest
// replicas (read_replicas.go), share one message per node (messages.go), and precede later operations on
// their key (read_order.go).
//
// # Invariants
//
//   - The guarantees that package round requires of its driver hold. reservation.go persists the ballots.
//   - A task points into its batch, so a leader accesses it only while the batch cannot abandon it.
//
// # Goroutines
//
// Each call to Do runs a worker in the caller's goroutine. The worker of a key's first operation
// leads the round (flat combining). Later operations queue, and the first of them leads the next
// round. Replicas that respond synchronously cause no goroutine switch. Other responses, and timers,
// post an event to the leader. If a worker times out, a new goroutine adopts each of its drivers.
//
// # Locks
//
// A stripe's lock guards its drivers, their queues and its memory of ballots. quorumCall.mu guards the
// tally, worker.mu the event queue, and reservation.mu the write of a new reservation. This package
// never holds two of them at once, and holds none while it calls or waits for a replica.
package coordinator
