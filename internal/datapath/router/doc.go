// Package router sends each operation to the coordinator of its key, and sheds load early. The
// coordinator is the key's first live replica. This node serves plain reads of strong keys
// itself if it is a replica. Server receives the operations that other routers forward, and
// Dispatcher passes them to the coordinator for the key's consistency mode.
//
// Router.Do takes a batch through these steps:
//
//  1. Reject the batch if the router is stopped or overloaded.
//  2. Run it on the local coordinator if every operation belongs there.
//  3. Otherwise group the operations by node, and send the groups concurrently.
//  4. Repeat step 3 for the operations that must be rerouted, up to maxRounds or the timeout.
//
// # Invariants
//
//   - An in-doubt write is retried only if it cannot apply twice (isAtMostOnce), or after the
//     first node can no longer start it (needsDeadline; see deadline.go).
//   - A failed retry leaves an in-doubt write in doubt.
//   - An operation is not retried after a later write of its key may have been applied.
//
// # Goroutines and locks
//
// Router starts no goroutines. A fanout belongs to the goroutine that called Do, and the network
// reports completed calls to it over a buffered channel. Server runs each forwarded batch on one
// of up to maxWorkers goroutines, which exit when idle. Server.mu and remoteClock.mu are never
// held together, or while a coordinator runs.
package router
