// Package store defines the interface between a replica and its storage engine, and the record
// format. Every engine passes the conformance suite in storetest.
//
// # Terms
//
//   - A record is a replica's state for one key. It holds an item, a tombstone or only a promise.
//   - A promise is the lowest Paxos ballot that the replica may still accept for a key.
//   - Causal metadata is the part of an always-writable key's record that orders its versions.
//   - A write is applied once reads see it, and durable once it survives a crash under the sync policy.
//   - A barrier is a write without a record, which only waits for earlier writes.
//   - A head is a record without its value and causal metadata.
//   - A purge removes a record, whereas a delete writes a tombstone.
//   - A bucket's minimum ballot counts as the promise of every strong key without a record. A purge raises it to
//     the record's promise, so that a delayed write cannot resurrect the key.
//   - A bucket's [kv.Watermark] tells which always-writable tombstones may be purged.
//   - A record's due time is when the sweeper must next visit it. The due index lists keys by that time.
//   - A [Term] is a key of a secondary index. A candidate is a key's hash that is listed under a term.
//   - A corrupt record is one that cannot be read. It is unknown, and never counts as absent.
//   - terms.go defines index entries, and when they are stale. [PersistentDueIndex] describes backfills, [Checkpointer]
//     checkpoints, and [Extension] the fields that only the disk engine stores.
package store

import (
	"bytes"
	"errors"
	"iter"
	"time"

	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
)

// Location identifies where a key's record is stored.
type Location struct {
	Bucket kv.Bucket
	Hash   uint64
	Key    []byte
	// HeadOnly tells Prefetch that the value will not be read.
	HeadOnly bool
}

// PrefetchSize is the number of records that callers prefetch together.
// It is roughly the number of cache misses that a CPU can have outstanding.
const PrefetchSize = 16

// DiskMeter is an Engine that measures its disk.
type DiskMeter interface {
	// DiskLatency returns the latency of the last commit, or the age of a running disk operation if
	// that is longer. It never waits for the disk. Only one goroutine may call it.
	DiskLatency() time.Duration
	// MeasureDisk writes to the disk and waits, unless other writes keep DiskLatency current.
	MeasureDisk()
}

// Errors that an Engine returns, wrapped with the operation that failed.
var (
	// ErrCorrupt means that a record's checksum or format is wrong. The caller must treat the
	// record as unknown, not as absent.
	ErrCorrupt = errcode.New(errcode.Corrupt, "record is corrupt")
	// ErrConflict means that the record does not have the ballot and promise that the write
	// expected.
	ErrConflict = errors.New("record was changed concurrently")
	// ErrInvalidRecord means that the record is inconsistent. See Record.Validate.
	ErrInvalidRecord = errors.New("invalid record")
	// ErrFull means that the write would grow the store beyond its limit. Reads still work. Tombstones work
	// until the space reserved for deletes runs low. Other writes resume once space is free.
	ErrFull = errcode.New(errcode.StoreFull, "store is full")
	// ErrNamespaceFull accompanies ErrFull if a namespace has reached its limit, and eviction cannot help.
	ErrNamespaceFull = errcode.New(errcode.NamespaceFull, "namespace is full")
	// ErrTooManyTombstones accompanies ErrFull if a cache accepts no new keys until a missing node returns.
	ErrTooManyTombstones = errcode.New(errcode.TooManyTombstones, "cache has too many tombstones")
	// ErrBusy means that too many writes are waiting to become durable. The write was not applied.
	ErrBusy = errors.New("store is overloaded")
	// ErrClosed means that the engine was closed.
	ErrClosed = errors.New("store is closed")
	// ErrFailed means that a disk write or fsync failed. Pending writes are in doubt, and the
	// engine rejects all later operations.
	ErrFailed = errors.New("store has failed")
)

// Record is a replica's state for one key: the state of its CASPaxos acceptor (Rystsov 2018,
// §2.2). The zero Record means that the key has no record.
type Record struct {
	// Ballot is the ballot at which Item was accepted. It is 0 if the record holds only a promise.
	Ballot kv.Ballot
	// Promise is the lowest ballot that may still be accepted. It is at least Ballot, unless the
	// record has CausalMeta.
	Promise kv.Ballot
	// Epoch is the epoch of the topology under which Item was accepted.
	Epoch kv.Epoch
	// Tombstone marks a deleted key. Item is then empty.
	Tombstone bool
	Item      kv.Item
	// CausalMeta holds the causal context and the siblings of an always-writable key. It is empty
	// for a strong key. Engines store it unchanged, but the record's DueTime depends on its content.
	//
	// If it is set, Ballot is the newest merged change and Promise is a checksum of all merged
	// changes, so Promise can have any value. A write that is conditional on both therefore
	// replaces exactly the state that the writer read.
	CausalMeta []byte
}

// Write is a conditional write. The caller fills it in, passes it to Engine.Write, and must not
// touch it until Callback is called.
type Write struct {
	Bucket kv.Bucket
	Hash   uint64 // Hash of Key, from core/ring; equal keys have equal hashes
	Key    []byte
	// ExpectedBallot and ExpectedPromise must match the record being replaced. Both are 0 if the
	// key must have no record.
	ExpectedBallot  kv.Ballot
	ExpectedPromise kv.Ballot
	// ReplaceCorrupt overwrites a corrupt record and ignores ExpectedBallot and ExpectedPromise.
	// The write fails with ErrConflict if Get finds no corruption. The corrupt record's promise is
	// lost, so the caller must ensure that no proposer relies on it.
	ReplaceCorrupt bool
	// KeepValue gives Record, an item without a value, the value of the item that it replaces. Neither
	// may have siblings. The write fails with ErrConflict unless it replaces an item of the same
	// consistency mode. It may fail with ErrCorrupt if the value is corrupt; otherwise such a value
	// stays corrupt. The engine need not index the value again.
	KeepValue bool
	// Patch, if not empty, turns the value of the replaced item into that of Record (package patch). Both must be
	// strong items. An engine may store it in place of the value. A corrupt value may then stay corrupt.
	Patch  []byte
	Record Record
	// Fetched and LastAccess set the key's access metadata: whether the item has been read, and its last access
	// in Unix seconds. A LastAccess of 0 means the time of the write.
	Fetched    bool
	LastAccess uint32
	// LazySync marks a write that no client waits for. The engine may delay it by a few
	// milliseconds to share an fsync with other writes.
	LazySync bool
	// ForceSync makes a Barrier without a key fsync under every sync policy. It is for state on whose
	// account another node deletes data.
	ForceSync bool
	// UseReserve lets the write use part of the space that a full store keeps for deletes. It is mainly for
	// consensus rounds that reads and deletes depend on. Touches and recovery also use it.
	UseReserve bool
	// Callback is called once, from any goroutine, possibly before Engine.Write returns. It must
	// not block.
	Callback WriteCallback
	// Err is set before Callback is called. It is nil if the record is durable under the sync
	// policy, and otherwise one of this package's errors. After ErrFailed the write is in doubt.
	// After any other error it was not applied.
	Err error
	// Next lets the current owner of the Write link it into a list.
	Next *Write
}

// WriteCallback is notified when a write completes.
type WriteCallback interface{ WriteDone(*Write) }

// Result is a WriteCallback that receives the error of each write. It needs a slot for each write in flight.
type Result chan error

// WriteDone implements WriteCallback.
func (r Result) WriteDone(w *Write) { r <- w.Err }

// AccessTime is the last-access time that a read records for a key, in Unix seconds, or NoAccess.
type AccessTime uint32

// NoAccess leaves the last-access time and the fetched flag unchanged.
const NoAccess AccessTime = 0

// ReadResult is the result of Engine.Get and Engine.Head.
type ReadResult struct {
	Record        Record // Value and CausalMeta alias the buffer that Get returned; Head omits both
	ValueLen      int    // Length of the value, in bytes
	CausalMetaLen int    // Length of the causal metadata; 0 if there is none
	// Unsynced means that the record is applied but may still be lost. The caller must not expose
	// it until a Barrier that was started after this read has completed.
	Unsynced bool
	// Fetched and LastAccess have their values from before this read. They are best effort and not
	// durable.
	Fetched    bool
	LastAccess uint32
}

// Engine stores the records of one node. All methods are safe for concurrent use, but none may be
// called after Close.
type Engine interface {
	// Get reads a key's record, appends its value and then its causal metadata to dst, and returns
	// the extended dst. A missing key yields the zero Record and no error. A tombstone counts as a
	// record. Errors are ErrCorrupt and ErrFailed.
	//
	// Get sees every applied write, durable or not. See ReadResult.Unsynced.
	Get(b kv.Bucket, hash uint64, key, dst []byte, a AccessTime) (ReadResult, []byte, error)

	// Head is like Get, but omits the value and the causal metadata and records no access. It never
	// reports a corrupt record as absent. An engine that stores large values separately need not
	// verify them, so Head may succeed where Get would return ErrCorrupt.
	Head(b kv.Bucket, hash uint64, key []byte) (ReadResult, error)

	// Prefetch announces the records that will be read next. It affects only performance.
	Prefetch(next []Location)

	// IsDeviceBound reports whether many recent lookups waited for the device. Callers should then
	// run their lookups concurrently.
	IsDeviceBound() bool

	// Write applies w if the key's record has w.ExpectedBallot and w.ExpectedPromise, and calls
	// w.Callback when the write is durable. A read-modify-write therefore needs no lock. Writes to
	// one key become durable in the order in which they were applied.
	//
	// Write copies the key and the record, and returns without waiting for the disk. It fails with
	// ErrBusy if too many writes are pending. If it does not apply w, it calls w.Callback before it returns.
	Write(w *Write)

	// WriteNew writes those entries whose keys have no record yet. The entries belong to one bucket
	// and are sorted by hash and key. WriteNew appends to skipped, in order, the indexes of the
	// entries that it did not write for any reason; Write reports the reason.
	//
	// It copies keys and records, and returns without waiting for the disk. It calls w.Callback
	// once the written records are durable. Only w.Callback and w.Err are used. The only error is
	// ErrFailed, which leaves the writes in doubt.
	WriteNew(b kv.Bucket, entries []Entry, skipped []int, w *Write) []int

	// Barrier calls w.Callback once all previously applied writes are durable. If w.Key is set, it
	// need only wait for the writes of that key, which w.Bucket and w.Hash must locate. It does not
	// use w.Key after it returns, and ignores all other fields but w.ForceSync and w.Err.
	Barrier(w *Write)

	// Scan yields every record of a bucket, including tombstones, in an unspecified order. A key
	// that has a record throughout the scan is yielded exactly once. An entry is valid only during
	// the call to yield, and no lock is held during that call. A corrupt record is yielded with
	// ErrCorrupt and its stored key and hash, which may also be corrupt or missing.
	Scan(b kv.Bucket) iter.Seq2[Entry, error]

	// ScanRanges is like Scan, but yields only the records in the ranges, ordered by hash and key.
	// The ranges must be sorted and must not overlap.
	ScanRanges(b kv.Bucket, ranges []HashRange) iter.Seq2[Entry, error]

	// ScanHeads is like ScanRanges, but omits values and causal metadata. Like
	// Head, it need not detect a corrupt value.
	ScanHeads(b kv.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error]

	// PeekHeads is like ScanHeads, but never waits for pending writes, and may miss them.
	PeekHeads(b kv.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error]

	// ScanDue yields the keys of a bucket whose DueTime is from from to to, in order of due time.
	// It reads no values, and its cost grows with the number of entries consumed. It sees every
	// completed write, and skips or survives corruption. An entry is valid only during the call to
	// yield, and no lock is held during that call.
	//
	// A PersistentDueIndex may leave an entry in place when the record's TTL is extended, so the
	// entry's time is a lower bound. RemoveStaleDue moves such an entry.
	//
	// An entry may also be stale, so check the record before acting on it. Entries may be missing until
	// a backfill ends; see PersistentDueIndex.
	// If the due index is corrupt, the disk engine resets it and reads the bucket's records instead.
	ScanDue(b kv.Bucket, from, to int64) iter.Seq2[DueEntry, error]

	// Snapshot returns a view of the bucket that later writes do not affect. The caller must close
	// it.
	Snapshot(b kv.Bucket) (Snapshot, error)

	// DropBucket durably removes a bucket's records, minimum ballot and watermark.
	DropBucket(b kv.Bucket) error

	// MinBallot returns the ballot up to which the bucket may have purged records. A key without a
	// record must be treated as promised to this ballot.
	MinBallot(b kv.Bucket) kv.Ballot

	// RaiseMinBallot raises a bucket's minimum ballot to at least the given ballot. It fsyncs under every
	// sync policy.
	RaiseMinBallot(b kv.Bucket, at kv.Ballot) error

	// PurgeAll purges records of one bucket and sets each request's Err. It returns when the purges
	// are durable.
	PurgeAll(b kv.Bucket, requests []PurgeRequest)

	// Watermark returns the bucket's most recently set watermark, or zero if it has none.
	Watermark(b kv.Bucket) kv.Watermark

	// SetWatermark sets a bucket's watermark. It fsyncs it and all previously applied writes under every sync
	// policy.
	SetWatermark(b kv.Bucket, w kv.Watermark) error

	// SetIndexer makes the engine index every record that is applied from now on, through any write
	// path. Terms that the replaced record lacks become durable atomically with the new record.
	// When SetIndexer returns, writes that used the previous indexer have ended. A nil indexer
	// disables indexing. A newly opened engine has no indexer, so set it before the first write.
	SetIndexer(f *Indexer)

	// BackfillTerms durably indexes a bucket's records in a hash range that were applied before
	// SetIndexer. It reads all of them. After ErrCorrupt, all readable records are indexed.
	BackfillTerms(b kv.Bucket, r HashRange) error

	// ScanCandidates yields the hashes of all keys whose record has, or once had, a term between
	// from.Term and last. It starts at from and orders by term and hash. It covers all buckets; the
	// top bits of a hash identify the bucket. It sees every completed write and holds no lock while
	// yield runs.
	//
	// The terms of a replaced, purged or dropped record use space until they are removed
	// explicitly. They remain because the replacing write may be in doubt, and other replicas then
	// rely on this one to report the old record. After ErrCorrupt, candidates may be missing. To
	// recover, call SetIndexer(nil) and then DropIndex for every index.
	ScanCandidates(from Candidate, last Term) iter.Seq2[Candidate, error]

	// RemoveTerms removes candidates that ScanCandidates yielded. It skips and returns those that
	// may have been written again since. After the scan, the caller must have checked that no
	// record with the hash has the term, and that no other replica holds an older record that has
	// it. The removal need not be durable.
	RemoveTerms(stale []Candidate) (skipped []Candidate, err error)

	// DropIndex durably removes all entries of an index. The current indexer must no longer produce
	// terms for that index.
	DropIndex(index uint32) error

	// Stats returns the current counters. It is cheap.
	Stats() Stats

	// Close makes all applied writes durable and releases the engine's resources.
	Close() error
}

// DiskEngine is an Engine with the optional methods, except those of CommitCounter. They have no meaning for an engine
// whose data ends with the process.
type DiskEngine interface {
	Engine
	Checkpointer
	DiskMeter
	PersistentDueIndex
}

// HashRange is the inclusive range of hashes from First to Last.
type HashRange struct{ First, Last uint64 }

// ClipRanges returns the parts of ranges that lie between first and last.
func ClipRanges(ranges []HashRange, first, last uint64) (out []HashRange) {
	for _, r := range ranges {
		clipped := HashRange{First: max(r.First, first), Last: min(r.Last, last)}
		if clipped.First <= clipped.Last {
			out = append(out, clipped)
		}
	}
	return out
}

// Entry is a key with its record, as used by scans and Engine.WriteNew.
type Entry struct {
	Hash   uint64
	Key    []byte
	Record Record
}

// Clone returns a copy that shares no memory with e.
func (e Entry) Clone() Entry {
	e.Key = bytes.Clone(e.Key)
	e.Record.CausalMeta = bytes.Clone(e.Record.CausalMeta)
	e.Record.Item.Value = bytes.Clone(e.Record.Item.Value)
	return e
}

// Snapshot is a point-in-time view of one bucket.
type Snapshot interface {
	// All yields as Engine.Scan does. It can be used once.
	All() iter.Seq2[Entry, error]
	Close() error
}

// AccessTimeOf returns the last access time that op sets on its key, or NoAccess. now is in Unix milliseconds.
// op.NoBump means that the client has asked to leave that time unchanged.
func AccessTimeOf(op *kv.Op, now int64) AccessTime {
	isAccess := op.Kind == kv.Get || op.Kind == kv.Touch || op.Kind == kv.Program
	if op.NoBump || !isAccess {
		return NoAccess
	}
	return AccessTime(now / 1000)
}
