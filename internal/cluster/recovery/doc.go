// Package recovery returns the surviving nodes of a cluster to service after a loss that the
// quorums do not tolerate. core/disaster makes the decisions. See
// docs/decisions/recovery.md.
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
// has not finished step 2 can cancel the request.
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
