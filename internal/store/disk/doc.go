// Package disk is the durable storage engine. It keeps records in Pebble, an LSM tree, and adds
// group commit and a record cache. docs/decisions/storage.md gives the reasons for the design.
//
// An Engine consists of health, spaceMonitor, database, memoryTier, bucketTable, committer, dueIndex,
// termIndex and reclaimer. Each part refers only to the types before it.
//
// # Terms
//
// Package store defines records, barriers, due times, the due index, terms and the minimum ballot. It also defines
// checkpoints ([store.Checkpointer]) and device-bound stores ([store.Engine.IsDeviceBound]). Package layout
// defines the keys, and package pebblefmt describes Pebble's files. Memtables and compactions are Pebble's.
//
//   - A write is applied once readers can see it. It is pending until it is durable: first queued,
//     and then in flight while the committer writes it.
//   - A commit group is the set of writes that share one Pebble batch and one fsync. In this package, a batch is
//     always Pebble's.
//   - An eager write is one without store.Write.LazySync. It wakes the committer at once.
//   - A shard is one of 64 subsets of the keys, with its own lock, write buffers and cache.
//   - A write buffer holds pending writes. Each shard has one for queued writes and one for those in flight.
//   - The memory tier is everything in front of Pebble: the shards and the sorted runs.
//   - A sorted run is an ordered list of new records from WriteNew, which bypasses the shards' buffers.
//   - A key space is the Pebble keys with one first byte: metadata, records, index terms or the due index.
//   - A stored record is the encoding that Pebble and the memory tier hold.
//   - A split record is stored as a header and a body, which holds the value. See split.go.
//   - A separated value is one that Pebble stores in a blob file, outside the SSTables.
//   - The store's position is its generation ([unkai/internal/store/datadir.GenerationFile]) and its commit
//     number. It reveals an outdated store ([layout.Position]).
//   - The reserve is the free disk space below which the store is full. The ballast (package pebblefs)
//     holds a part of the reserve. Pressure measures how close the store is to rejecting all writes.
//   - A space sample is a reading of the free space and of Pebble's metrics. spaceMonitor takes one
//     every 250 ms, and more often during fast writes.
//   - Garbage is the space of replaced and deleted values. A rewrite pass compacts all keys to free
//     it, and a blob file rewrite drops the unreferenced values of one file. See garbage.go.
//   - An evacuation writes the live values of a corrupt blob file again, so that Pebble can delete the file. See
//     blob_evacuate.go.
//   - A record or block is corrupt if it cannot be read. A store is damaged if it may lack a synced
//     write. A salvage makes a damaged store usable with its readable records. See package salvage.
//
// Some files introduce terms that their neighbors use:
//   - layout/position.go: the synced file. layout/counts.go: provisional counts and their delta.
//   - due.go: recent entries. due_recent.go: their pages. due_backfill.go: backfills and orphans.
//   - split.go: a body's stamp. bulk.go: version counters. pinned.go: pinned values and triggers.
//   - shard.go: the weight of a write. garbage.go: an idle store. drop.go: a bucket's drop count.
//
// # Writes and reads
//
//  1. Write locks the key's shard, checks the expected ballots and the free space, and adds the
//     record to the shard's write buffer. Readers see it immediately, marked as unsynced.
//  2. The committer takes the shards' buffers as one commit group (takeShards). It writes them as one Pebble batch
//     with one fsync, while the next commit group accumulates.
//  3. The committer moves the records into the cache and runs the writes' callbacks.
//
// WriteNew queues sorted runs instead, which the committer copies into the same batch.
// A read checks the write buffers, the sorted runs, the cache and the negative cache, in that order.
// It then reads Pebble without the lock, and retries if the key was written during the lookup.
//
// Large records are split into a header and a body, and stored in blob files. See pebblefs.BlobFS and blobRewriter for
// the errors that Pebble does not handle.
//
// # The four delays of a commit
//
// The committer delays a commit group on purpose in four places, in this order. The first two make commit groups
// larger, and the last two let compactions keep up.
//
//  1. commitDelay.awaitWriters (commit_delay.go) waits for the writers that the previous commit group acknowledged,
//     so that they share the next fsync. It waits for at most 5 ms.
//  2. committer.yieldToWriters (commit.go) yields the CPU up to three times while the commit group grows.
//  3. spaceMonitor.throttleCommit (space.go) sleeps while the ballast is running out. It sleeps for up
//     to 50 ms, or up to a second at full pressure.
//  4. compactionBacklog.paceCommit (write_pacing.go) sleeps while level 0 is deep, for at most 250 ms.
//
// The fourth also applies to the batches of runExclusive. In addition, a write with LazySync may wait 5 ms
// before it wakes the committer (lazy_sync.go). That does not delay any other write.
//
// # Invariants
//
//   - Record counts, due index entries and the minimum ballots of purges are written in the same
//     batch as the records, so a crash cannot separate them.
//   - A body is written and deleted in the same batch as a header. A header in the memory tier
//     lacks its body only if Pebble has that body.
//   - Open changes no file of a store that may lack a synced write. See salvage.Inspect.
//   - An unreadable record is reported as store.ErrCorrupt, never as absent.
//   - An I/O error on the WAL or the manifest stops the store permanently. See pebblefs.Guard.
//   - On a full disk, the ballast files provide the space for deletes. See spaceMonitor.
//
// The engine also relies on undocumented behaviors of Pebble. pebble_version_test.go lists them, each
// with its test.
//
// # Goroutines
//
//   - commitLoop, the committer, writes all batches after Open. Other goroutines use runExclusive to run between
//     two commit groups. It starts and awaits helpers for step 3 of a large commit group.
//   - spaceMonitor.run samples free space, and starts the flushes and compactions that free more.
//     See reclaimSpace.
//   - watchReads stops the store if a disk read stalls.
//   - A ticker fsyncs the WAL under the SyncInterval policy.
//   - fail starts a goroutine that completes the pending writes with store.ErrFailed.
//
// # Lock order
//
// Shard locks are acquired in ascending order, and before sortedRunSet.mu. committer.mu is never held
// together with those. The engine holds no lock while it runs a write's callback. It holds the shard's
// lock while it calls store.Indexer.OnOutdated or extracts the terms of a replaced record.
package disk
