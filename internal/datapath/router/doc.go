// Package router sends each operation to the coordinator of its key ([nodestate.View.Coordinator]). For a local
// namespace, it chooses the replica in the router's own zone, or else the nearest one (zone.go). Plain reads of strong
// keys go directly to the replicas, unless their batch has a write. Server receives the operations that other routers
// forward, and Dispatcher passes them to the coordinator for the key's consistency mode.
//
// Router.Do takes a batch through these steps:
//
//  1. Wait for admission (package admission), which may shorten or reject the batch. Background batches skip this
//     step.
//  2. Run it on the local coordinator if every operation belongs there.
//  3. Otherwise send each node one request with its operations, concurrently.
//  4. Repeat step 3 for the operations that must be rerouted, up to maxPasses or the timeout.
//  5. Park the results behind an operation that its coordinator has deferred. Reserve its size, and
//     repeat it (quota.go).
//
// A hold covers these steps for writes that must become visible in order, and a result that reveals another
// pipeline's write waits for that pipeline (order.go).
//
// # Terms
//
//   - An operation is pending while it has no result in kv.Batch.Results.
//   - A fanout is the state of steps 3 and 4. A pass is one execution of step 3, and a [nodeCall] is its request to one
//     node.
//   - An operation that loads a value has a quota ([kv.Op.Quota]). [coordinator.Budget] defines its deferral.
//   - A hedge repeats a read at another replica while the first request is still in flight.
//   - Package admission defines the gate and its slices.
//   - A write's deadline is a [timestamp] on the receiver's clock, which a clock query estimates (clock_query.go).
//   - See also known values (known_value.go), and the readdressing of a group's members (groups.go).
//
// # Invariants
//
//   - An in-doubt write is retried only if it cannot apply twice (isAtMostOnce), or after the
//     first node can no longer start it (needsDeadline; see deadline.go).
//   - A deferred operation has had no effect.
//   - A failed retry leaves an in-doubt write in doubt.
//   - An operation is not retried after a later write of its key may have been applied.
//   - A hedged read of an always-writable key is used only if its coordinator is silent or slow (hedge.go).
//
// # Goroutines and locks
//
// Router.Do starts no goroutines. A fanout and its hedges belong to the goroutine that called Do,
// and the network reports completed calls to it over a buffered channel. Router.Run sends clock
// queries in the background. Server runs each forwarded batch on one of up to maxWorkers goroutines,
// which exit when idle. Server.mu and remoteClock.mu are never held together, or while a
// coordinator runs.
package router
