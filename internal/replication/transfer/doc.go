// Package transfer copies migrating buckets to their new replicas, and drops the buckets that a
// node no longer stores. docs/decisions/replication.md#bucket-migration gives the reasons.
//
// Every current replica of a migrating bucket tries to confirm that each of its records, or a later
// version, is durable on a quorum of the joining set. Once enough replicas have confirmed that
// (topology.Placement.IsCopied), reads switch to the new set. One replica, the preferred sender, goes first:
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
// # Safety argument
//
// Let e be the epoch in which the bucket starts joining. A sender starts once it has applied everything that it
// admitted before e. Step 2 treats a record as chosen if it was accepted before e, and its tree node has the same
// digest on W current replicas. The digests of step 1 stay valid during the scan, because anything that the sender
// has accepted since has epoch e, and anything installed since was chosen.
//
// When a sender reports the bucket as transferred, then for each key there was a moment in e at which the sender's
// record, or a later one, was durable on W members of the joining set. An equal digest proves such a moment, and so
// does a round. Records are only replaced by later ones, so the property lasts. One of the N-W+1 senders that must
// report held each value that was chosen before e, so every quorum of the joining set finds it.
//
// A value that is accepted in e needs both sets to be chosen. The joining set also takes part in prepares, because
// a value that W of its members have accepted counts as chosen after the switch. A node that has missed the switch
// must see that value before it proposes. When two nodes grow to three, its own promise would otherwise suffice,
// and its higher ballot could override an acknowledged write.
//
// Each of these shortcuts would be unsafe:
//
//   - Copying a record that was accepted in e, or any other that is not known to be chosen. The sender may be its
//     only acceptor, and the proposer may apply the change again.
//   - Skipping step 3. The sender may have replaced a record before the scan reached it, so neither version was
//     sent.
//   - Returning digests before the fsync. A power loss would undo records that were counted as held.
//   - Skipping the scan whenever the digests match. A tree omits the records that were corrupt when it was built.
//
// Minimum ballots migrate, but promises do not, so a round that spans the switch asks for new promises. If it then
// finds no record, the minimum ballot shows whether its value may have been chosen and purged. A purge before e has
// left a minimum ballot or the tombstone on each sender, and nothing is purged during a migration. Flushed records
// are not sent, so the sender raises its minimum ballot above them. One that is too high is harmless.
//
// # Progress
//
// A migration does not wait for a dead member of both sets if W others are up, because repair updates it later. A
// new replica that is briefly down misses writes of epoch e, which the scan skips and a round does not rewrite.
// Step 4 therefore also sends each key whose local ballot is the same before and after its round. That ballot was
// either found chosen, or superseded by the same value at a higher ballot. Repair covers an outage that is too
// short to notice, and a key that is contended in both passes.
//
// Each node measures the distances itself, so nodes can disagree about the preferred sender. A node that defers to
// a nearer one never reports the bucket as pending, so two nodes cannot wait for each other. At worst, both send.
//
// # Goroutines and locks
//
// Migrator.Run schedules the work and drops buckets. It starts one goroutine for each bucket that
// it sends, up to a limit. Each of those calls the replicas concurrently, and runs a watcher while
// it waits for the throttle. Request handlers run on the caller's goroutine.
//
// Migrator.mu guards the per-bucket state. It is never held during an RPC or disk access.
package transfer
