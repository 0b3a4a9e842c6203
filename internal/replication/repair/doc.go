// Package repair implements anti-entropy repair with Merkle trees (Repairer), restores corrupt
// records (Restorer), and checks with the other replicas whether tombstones may be purged. See
// docs/decisions/replication.md#anti-entropy-repair and docs/decisions/recovery.md.
//
// [nodestate.View.Leader] chooses a bucket's leader. Every 1 to 10
// seconds (see passSchedule), each node runs a pass over the buckets that it leads:
//
//  1. Skip the buckets that a matching pair digest covers. A pair digest summarizes all the
//     buckets that two nodes share.
//  2. Compare the root digests of the other buckets, with one request per replica for many buckets.
//  3. Where roots differ, start a session that descends to the differing leaves. Compare those
//     again after a short delay, to exclude writes in flight.
//  4. List the record versions below the leaves. Install each chosen record on the replicas that lack it, and
//     replicate the keys with any other difference.
//  5. Compare the roots of the repaired buckets again.
//
// # Terms
//
//   - A comparison is the work of one pass on one bucket. It starts a session if the roots differ.
//   - A pass is one periodic run of the steps above.
//   - A bucket is verified when a comparison finds it equal on all its current replicas.
//   - A leaf is busy if a replica's digest of it changes during a session, because clients are writing to it.
//   - Package round says when a record is chosen, and package replica defines installs.
//   - To replicate a key is to run a round on it, or a merge if it is always writable.
//   - A requested repair is one that an operator has started with "unkai repair".
//   - A replica is catching up after a cluster event, and while passes find records to repair.
//   - Package merkle defines roots, leaves and digests. Package bucketrpc carries the requests, and defines the
//     distance factor. [passSchedule] defines ticks, and [role] a node's part in a bucket's repair.
//
// # Invariants
//
//   - Only a record that is known to be chosen is installed directly.
//   - A replica syncs its store before it returns a version list or consents to a purge.
//   - A tombstone that a replica's minimum ballot covers is not copied back to that replica.
//   - A bucket is verified only if all its current replicas took part in the comparison.
//
// # Goroutines and locks
//
// Repairer.Run runs the passes and starts one goroutine that rebuilds trees. A pass runs a limited
// number of sessions concurrently, and each calls its replicas concurrently. The handlers run on
// their callers' goroutines. A Restorer is used by a single goroutine and has no lock.
//
// The pair table, the request list and each bucket's verification have their own mutex. No
// goroutine holds two of them at once, or holds one during an RPC.
package repair
