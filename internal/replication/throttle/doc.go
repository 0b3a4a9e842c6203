// Package throttle limits the rate of background copies, such as bucket transfers, repair, key
// listings and backups. Without clients or slow receivers, a copy runs at full speed. With clients,
// the goal is to keep their p99 latency below twice its baseline. Copies that restore a missing
// replica have their own limit, which only keeps clients from timing out. See
// docs/decisions/replication.md#pacing.
//
// A Pacer repeats these steps every 100 ms to 1 s:
//
//  1. Sample the latency of client batches and the bytes that were copied.
//  2. Divide the p99 of reads and of writes by its baseline from before the copy. The result is
//     the latency ratio. The nodes that receive buckets from this node report their ratios too.
//  3. Adjust the rate by slow start, additive increase and multiplicative decrease. A high ratio
//     or a slow receiver lowers the rate, and a low ratio raises it.
//
// The rate has a lower bound, so a copy always makes progress. A RateLimiter enforces the rate in
// arrival order. Other packages also use RateLimiter directly for limits that an operator sets.
//
// # Terms
//
//   - A sample holds the measurements of one interval.
//   - The baseline is the clients' median p99 latency while nothing is copied. It has a lower
//     bound, which is higher outside a job.
//   - A receiver is a node to which this node copies records.
//   - A rebuild is a copy that restores a missing replica. All anti-entropy repair counts as one. Any other
//     copy is ordinary.
//   - Rebuilds and ordinary copies are the two classes. Each has an [AdaptiveLimiter], whose rate a [rateController]
//     sets.
//
// # Goroutines and locks
//
// Only the goroutine in Pacer.Run adjusts the rate. Any goroutine may call the other methods.
//
// AdaptiveLimiter.mu is acquired before RateLimiter.mu. No other mutex is held together with
// another. No lock is held while a caller sleeps or during an RPC.
package throttle
