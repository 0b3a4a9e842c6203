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
// # Goroutines and locks
//
// Run and GatherSnapshots run during a node's startup, and wait for the goroutines that they start.
// Journal.mu is held while the journal is written. No lock is held during an RPC.
package recovery
