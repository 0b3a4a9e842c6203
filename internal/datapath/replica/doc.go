// Package replica serves the buckets that this node stores. Local is the Paxos acceptor for
// strong keys and merges the records of always-writable keys. Remote and Server carry the same
// calls between nodes. Hints is a second Local, for hinted handoff. Trees summarizes the records, and
// CorruptSet tracks the unreadable ones.
//
// A write takes these steps:
//
//  1. Acquire the key lock.
//  2. Check the bucket's epoch and the key's consistency mode.
//  3. Read the stored record and decide, using core/register or core/causal.
//  4. Apply the new record to the store and update the bucket's Merkle tree.
//  5. Release the lock, and complete the call once the store has made the write durable.
//
// # Terms
//
// Package store defines heads, causal metadata, barriers, snapshots, purges and the minimum ballot. Package register
// defines piggybacked and volatile promises, and the ceiling. Package merkle describes the trees.
//
//   - A call is one request to one replica, and its response (call.go).
//   - A call is admitted if this node serves its bucket in the call's epoch. Otherwise it is fenced.
//   - A leftover is a record from before its key's consistency mode changed. It reads as absent.
//   - To install a record is to store a copy from another replica, for repair or migration (install.go).
//   - A store is device-bound while many of its lookups wait for the disk (store.Engine.IsDeviceBound).
//   - Usage counters count a bucket's keys and bytes per namespace. A ledger holds those of one namespace, and a
//     layout assigns the ledgers (usage.go).
//   - A bucket's tree and counters come from a rebuild (tree_rebuild.go) or a checkpoint (checkpoint.go). The scrub
//     verifies them (scrub.go, tree_check.go).
//   - See also [purge.Bounds], [CrowdedKey], marked keys (scan.go) and omitted values (omitted_value.go).
//
// # Invariants
//
//   - Read and Fetch wait for the fsync of the record that they return, unless the call sets AllowUnsynced.
//   - The purge of a strong key raises the bucket's minimum ballot. A delayed write therefore cannot resurrect a
//     purged key.
//   - A corrupt record is unknown, not absent. Reads of it fail until it is replaced, but a read of the head alone
//     can miss a corrupt value.
//   - A Merkle tree is either kept up to date with every change or marked as not built. The same holds for a
//     bucket's usage counters.
//
// # Goroutines and locks
//
// Calls run on the caller's goroutine. A call that waits for an fsync or an RPC completes on a
// goroutine of the store or the network, so a DoneHandler must not block.
//
// Keys share NumKeyLocks striped locks. Only InstallAll holds several, in ascending order. The
// engine's locks, usageTracker.mu, tree.mu and CorruptSet.mu are acquired under a key lock, never
// the reverse. SetWatermark calls the engine under watermarkLock, and takes no key lock.
//
// A purge removes a record without its key lock: the engine checks that the record is unchanged.
// The purge then takes the lock to update the tree, so the tree never subtracts a record before it
// has added that record.
package replica
