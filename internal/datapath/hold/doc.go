// Package hold makes the overlapping writes of a connection become visible in order.
// docs/decisions/requests.md#order-on-a-connection gives the reasons for the design.
//
// A process runs such writes in three steps:
//
//  1. It places a hold on their keys, at each key's replicas, and at least at a write quorum
//     ([Client.Place]).
//  2. It runs the writes concurrently, like any others.
//  3. It releases the hold when all of them have a result ([Hold.Release]).
//
// An operation on a held key takes effect at once. Its quorum includes a replica with the hold, which tags its response
// ([Table.Lookup]). The process that has the operation's client then delays the reply ([Client.Await]).
//
// # Terms
//
//   - A hold is a set of key hashes in the memory of their replicas. Its owner is the process that has placed it.
//   - A wait is a request that a replica answers once the holds on some keys have ended.
//   - A tag identifies the holds on a key ([kv.Result.Hold]).
//   - A hold has a lease, which its owner renews up to a maximum age. A wait breaks a hold whose lease has ended.
//
// # Invariants
//
//   - No operation waits for a hold before it takes effect, and an owner releases its holds before it waits for
//     others. Holds therefore cannot deadlock.
//   - An owner sends nothing to its client while it has a hold, and overdraws the memory account instead of
//     waiting for the buffers of stalled clients.
//   - If a hold may have been broken, its writes are in doubt.
//
// # Goroutines and locks
//
// The package starts only timers. Table.mu and Hold.mu are never held during a call or a response.
package hold
