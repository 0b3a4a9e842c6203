// Package memory implements an in-memory store.Engine for tens of GB of small records. Records and
// indexes live in mapped memory outside the Go heap, so the garbage collector does not scan them.
//
// # Structure
//
// A bucket consists of one or more partitions, and each partition belongs to one shard. A shard is
// a slab allocator: it takes 64 KiB pages from the engine's pool and divides each into slots of one
// size. A slot holds a record (record.go), a fragment of a long value, one of a partition's hash
// tables (hash_table.go) or a leaf of secondary index entries (terms.go). Each partition also keeps
// lower bounds on the due times of its records (due.go).
//
// # Terms
//
//   - A segment is one mapping of memory, which the pool divides into pages (pool.go).
//   - An allocation's priority determines how much of the memory limit it may use (pool.go).
//   - A loc is the 32-bit address of a slot within its shard (slab.go).
//   - A tag is the 31 bits of a key's hash that follow the bits of its bucket and partition.
//   - A payload is a record's value followed by its causal metadata.
//   - A header is a record's own slot. It includes the payload, unless that is fragmented.
//   - A pin keeps a partition's records in their slots for a reader without the lock. To release a slot is to
//     free it once no pin protects it.
//   - Package store defines due times, barriers, snapshots and index terms. [dueSummary] defines cells, and record.go
//     fragments.
//
// # Invariants
//
//   - Records have checksums, and hash table entries have a parity bit. A lookup that is affected
//     by corruption returns store.ErrCorrupt and never reports the key as absent.
//   - Part of the memory limit is reserved for deletes and store.Write.UseReserve, so a full store can
//     shrink. Deletes and some rewrites may also exceed the limit (pool.go).
//   - Scans, snapshots and reads of long values copy data without the shard's lock. They pin the
//     partition first (pins.go), which keeps its records from being overwritten and its slots from being
//     reused.
//
// # Locking
//
// The package starts no goroutines. A shard's mutex guards its slabs, partitions and index entries.
// DropBucket and Snapshot lock all shards of a bucket in ascending order. The pool's mutex is
// acquired after a shard's. The indexer's callbacks may run with a shard's mutex held.
package memory
