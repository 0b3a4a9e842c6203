// Package transfer copies migrating buckets to their new replicas, and drops the buckets that a
// node no longer stores. See docs/decisions/bucket-migration.md for the safety argument.
//
// Every current replica of a migrating bucket tries to confirm that each of its records, or a later
// version, is durable on a quorum of the joining set. Once enough replicas have confirmed that
// (Topology.IsCopied), reads switch to the new set. One replica, the preferred sender, goes first:
// the first live one, or one in the receiver's zone if zones are far apart. The others wait for it
// and then usually only have to compare root digests.
//
// Package topology describes the steps of a migration. The new replicas are the members of the joining set that are
// not current replicas. In this package, a node of a Merkle tree is called a tree node.
//
// The [Migrator] schedules the buckets, and a [sender] copies one. Package bucketrpc carries the requests, and package
// throttle paces them. Package merkle defines levels and digests, package round chosen records, and package purge
// former copies and their drop.
//
// A transfer has these steps:
//
//  1. Fetch one level of the Merkle tree from the current and joining replicas.
//  2. Send the records that are known to be chosen, many per request, to the replicas that lack them.
//  3. Compare digests again, a few times, so that writes in flight can arrive.
//  4. Run a CASPaxos round for each key below a tree node that still differs. Compare digests and
//     do that once more, because a new replica may have rejected a proposal. A new replica that
//     rejects the copy of a result runs a round itself.
//  5. Send the bucket's purge.Bounds.
//
// # Invariants
//
//   - A strong key's record is sent directly only if it is known to be chosen.
//   - A bucket counts as transferred only on the basis of durable data, and only if every new
//     replica has responded.
//   - Progress is kept in memory and belongs to one migration. After a restart, the comparison of
//     digests finds the data that was already sent.
//   - Always-writable records that may exist only here become hints before their bucket is dropped.
//
// # Goroutines and locks
//
// Migrator.Run schedules the work and drops buckets. It starts one goroutine for each bucket that
// it sends, up to a limit. Each of those calls the replicas concurrently, and runs a watcher while
// it waits for the throttle. Request handlers run on the caller's goroutine.
//
// Migrator.mu guards the per-bucket state. It is never held during an RPC or disk access.
package transfer
