// Package indexes maintains a node's local part of the secondary indexes. The design is described in
// docs/decisions/listing-and-indexes.md.
//
// The Maintainer installs an indexer in the store, which then writes index entries together with each
// record. Run is a reconciliation loop. Each Step:
//
//  1. adds and drops local indexes to match the topology;
//  2. deletes all entries if a scan has found a corrupt one, so that the indexes are rebuilt;
//  3. backfills one bucket of the indexes that are not built yet;
//  4. garbage-collects stale entries, once all indexes are built and a collection is due.
//
// # Terms
//
//   - An entry pairs an index term ([terms.Term]) with the hash of a key.
//   - An entry is stale if its record no longer has the term. Writes never remove entries.
//   - A record is dirty if it has lost a term since the last collection (dirtySet).
//   - A collection is one pass of the garbage collector, which removes stale entries. It looks up the record of each
//     suspect entry, which is one that may be stale.
//   - A full collection finds the suspect entries without the dirty set, by reading all records.
//   - A backfill adds the entries of the records that existed before an index.
//   - A full collection uses a [checksumTable]. A graceful shutdown saves the dirty set in the node's checkpoint
//     ([Maintainer.Checkpoint]). Package store defines candidates and barriers.
//
// # Invariants
//
//   - A stale entry only costs a read, but a missing entry makes a query wrong. An index therefore
//     counts as built only after every bucket has been backfilled.
//   - The state file marks an index as unbuilt before its entries are deleted.
//   - Every stale entry is in the dirty set or in a dropped bucket, unless gcState.LostSets is
//     positive.
//   - With RelaxedSync, a crash can undo a backfill that the state file records. All indexes are therefore rebuilt if
//     the crashed process had saved that file. Other entries are as durable as their records.
//   - While this node has an item or tombstone of a strong key, a stale entry of that key is removed only when no
//     other replica holds an older record.
//
// A write adds no entry for a term that the previous record had, because that entry still exists. The removal of an
// entry must therefore not race with a write. Each written entry increments a counter, and a removal applies only
// if that counter has not changed.
//
// # Concurrency
//
// One goroutine calls Run, or Step and CollectGarbage. Only it changes the list of indexes, so it may
// read the list without a lock. Maintainer.mu guards the list and the progress for other goroutines.
// It is held while the state file is saved and while the engine's indexer is replaced or an index is
// dropped. The indexer's callbacks run inside the store, and use only atomics and an immutable set.
package indexes
