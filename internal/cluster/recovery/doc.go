// Package recovery returns the surviving nodes of a cluster to service after a loss that the
// quorums do not tolerate. core/disaster makes the decisions. See
// docs/decisions/recovery.md.
//
// # Terms
//
//   - Package core/disaster defines survivors, inventories, snapshots, awaited nodes, and exact, suspect and lost
//     buckets. A member that is neither a survivor nor awaited is lost.
//   - Package membership defines seeds, the address book, announcements and the quarantine.
//   - A store's [disaster.Condition] states how far its records can be trusted.
//   - A request (disaster.Request) names the survivors of one attempt. Its random ID becomes the cluster's
//     handshake ID. A request is pending on a node from step 1 to step 5.
//   - A lost node is fenced once its handshake ID is outdated: it can no longer connect to the survivors.
//   - A survey collects a report from every reachable member, in order to create a request.
//   - A preview is an inventory for which the store was not read.
//   - To salvage a store is to make a damaged one usable with the records that are still readable.
//   - A page is the records of one bucket in a range of key hashes.
//   - A bucket's bounds are its minimum ballot and its watermark, which stand for its purged tombstones.
//   - An obstacle is a problem that keeps a survivor from continuing until an operator acts.
//   - A restore is a recovery of nodes that start from snapshots of their data directories (--restored). Such a
//     node is restoring.
//   - The [Participant] holds one node's part, and the [Journal] its progress and its [outcome]. The [merger] reads the
//     survivors' copies of a bucket through each node's [RecordServer]. Handshakes carry a [peer.Lineage].
//   - Three parts also work outside a recovery: [Coverage] (covered buckets and verified copies), [HintLoss], and the
//     comparison of a backup with the cluster (compare.go).
//
// # Steps
//
// An Operator, or a node that starts from a snapshot (GatherSnapshots), creates a request. Every
// survivor then runs these steps, and persists its progress in the Journal after each:
//
//  1. It accepts the request and restarts without a manager and without a data path.
//  2. It salvages its store if necessary, and reads it to take an inventory.
//  3. It fetches all inventories, computes the plan, and merges its share of the buckets.
//  4. It commits when all survivors have merged, or when one of them has committed.
//  5. It restarts, and OpenJournal installs the new topology.
//
// Survivors poll each other with the request, so a recovery resumes when its nodes run. A survivor that
// has not finished step 2 can cancel the request. That is impossible for a restore, with a memory store, and
// for a request with which an operator has replaced an unfinished one (disaster.Request.Cancellable).
//
// # Invariants
//
//   - From step 1 to step 5, a node neither votes nor serves keys.
//   - A node's inventory for one request never changes, so all survivors compute the same plan.
//   - No record is merged before all survivors have taken their inventories.
//   - No node uses the new topology before all buckets are merged.
//   - A store's condition is durable before a salvage hides it.
//
// # Fencing
//
// A listener sends the handshake IDs that its own has replaced. A node that finds its ID among them exits
// permanently, and a gateway adopts the new one. Only a member at its known address can stop a node, so a copy of a
// cluster cannot stop the original. A recovery fences only the members that it knew of, and a lost node that
// reaches no survivor at its old address may still serve. --restored does not lift a fence.
//
// A survivor cannot tell a lost node from a partitioned one, so the command also dials the lost nodes from the
// operator's machine. Any listener counts as that node unless it shows another ID.
//
// # After a loss
//
// N-W+1 intact replicas have every acknowledged write only while they are still the bucket's replicas. In a cluster
// of two, the manager can replace the other node without leaving a sign in that node's directory. A sole survivor's
// buckets are therefore suspect unless it was the only manager.
//
// Until a loss is acknowledged, its buckets purge no tombstone, and each delete leaves one even if the key is
// absent. The merge of a backup skips the keys that were deleted since the loss. The sweeper therefore expires no
// surviving strong item before the merge, unless space is short. An earlier tombstone also wins if its ballot or
// causal context shows that it follows the backup's value. A flush leaves no tombstone, so a backup records the
// epochs in which it ran, and the merge compares them with the epoch of the flush.
//
// # Goroutines and locks
//
// Run and GatherSnapshots run during a node's startup, and wait for the goroutines that they start.
// Journal.mu is held while the journal is written. No lock is held during an RPC.
package recovery
