// Package disk is the durable storage engine. It keeps records in Pebble, an LSM tree, and adds
// group commit and a record cache.
//
// An Engine consists of health, spaceMonitor, database, memoryTier, bucketTable, committer, dueIndex,
// termIndex, reclaimer and converter. Each part refers only to the types before it.
//
// # Writes and reads
//
//  1. Write locks the key's shard, checks the expected ballots and the free space, and adds the
//     record to the shard's write buffer. Readers see it immediately, marked as unsynced.
//  2. The committer takes the shards' buffers as one commit group (takeShards). It
//     writes them as one Pebble batch with one fsync, while the next group accumulates.
//  3. The committer moves the records into the cache and runs the writes' callbacks.
//
// WriteNew queues sorted runs instead, which the committer copies into the same batch.
// A read checks the write buffers, the runs, the cache and the negative cache, in that order.
// It then reads Pebble without the lock, and retries if the key was written during the lookup.
//
// Large records are stored in blob files once Config.SeparateValues allows it. See pebblefs.BlobFS and
// blobRewriter for the errors that Pebble does not handle. Once Config.ExtendRecords allows it, they
// are split into a header and a body. See split.go.
//
// # Invariants
//
//   - Record counts, due index entries and the minimum ballots of purges are written in the same
//     batch as the records, so they are exact after a crash.
//   - A body is written and deleted in the same batch as a header. A header in the memory tier
//     lacks its body only if Pebble has that body.
//   - Open changes no file of a store that may lack a synced write. See inspectStore and position.
//   - An unreadable record is reported as store.ErrCorrupt, never as absent.
//   - An I/O error on the WAL or the manifest stops the store permanently. See pebblefs.Guard.
//   - On a full disk, the ballast files provide the space for deletes. See spaceMonitor.
//
// # Goroutines
//
//   - commitLoop, the committer, writes all batches after Open. Other goroutines use runExclusive
//     to run between two commit groups. It starts and awaits helpers for step 3 of a large group.
//   - spaceMonitor.run samples free space, and starts the flushes and compactions that free more.
//     See reclaimSpace.
//   - converter.run splits the large records of earlier releases.
//   - watchReads stops the store if a disk read stalls.
//   - pebblefs.WALSet.SyncLoop fsyncs the WAL under the SyncInterval policy.
//   - fail starts a goroutine that completes the pending writes with store.ErrFailed.
//
// # Lock order
//
// Shard locks are acquired in ascending order, and before runSet.mu. committer.mu is never held
// together with those. The engine holds no lock while it runs a write's callback.
// It holds the shard's lock while it calls
// store.Indexer.OnOutdated or extracts the terms of a replaced record.
package disk
