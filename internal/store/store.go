// Package store is the contract of the engines that keep records: what a
// replica may rely on, whatever holds the bytes. Every engine passes the
// suite in storetest.
package store

import (
	"bytes"
	"cmp"
	"errors"
	"iter"
	"slices"

	"unkai"
)

// Location is where the record of a key is looked for.
type Location struct {
	Bucket unkai.Bucket
	Hash   uint64
}

// Prefetcher is an Engine that can bring many records nearer at once, before each is read.
type Prefetcher interface {
	// Prefetch says which records will be read next. It changes nothing but the time that takes.
	Prefetch(next []Location)
}

// Errors that an Engine returns, wrapped with what was being done.
var (
	// ErrCorrupt: the record's checksum or format is wrong. The record is
	// unknown, which is not absent: nothing may be concluded from it.
	ErrCorrupt = errors.New("record is corrupt")
	// ErrConflict: the record does not have the ballot and the promise that the
	// write expected.
	ErrConflict = errors.New("record was changed concurrently")
	// ErrInvalidRecord: the record contradicts itself, see Record.Check.
	ErrInvalidRecord = errors.New("invalid record")
	// ErrFull: the write would grow the store beyond its limit. Reads and
	// tombstones still work, and growth does again once there is room.
	ErrFull = errors.New("store is full")
	// ErrBusy: too many writes wait to be made durable; nothing was applied.
	ErrBusy = errors.New("store is overloaded")
	// ErrClosed: the engine was closed.
	ErrClosed = errors.New("store is closed")
	// ErrFailed: the disk failed a write or a sync; what waited is in doubt,
	// and the engine refuses everything from then on.
	ErrFailed = errors.New("store has failed")
)

// Record is what one replica knows of one key: the state of its acceptor
// (Rystsov 2018, §2.2). The zero Record is that of a key never heard of.
type Record struct {
	// Ballot at which Item was accepted. 0: nothing was, and all there is is
	// the promise.
	Ballot unkai.Ballot
	// Promise is the ballot below which nothing will be accepted; never below Ballot,
	// unless there is a tail.
	Promise unkai.Ballot
	// Epoch of the topology under which Item was accepted.
	Epoch unkai.Epoch
	// Tombstone: the key was deleted. Item is empty.
	Tombstone bool
	Item      unkai.Item
	// CausalMeta is what the record of an always writable key has beside its item: what it has
	// seen, and siblings. Engines keep it and never look into it. In such a record Ballot
	// is the newest change that was merged, and Promise a checksum over which ones were:
	// any number. So a write on condition of both replaces what its writer has seen.
	// Empty: the key is a strong one. The first release cannot read a record with a tail:
	// there is none before the level of the cluster is 2 (docs/reference/FORMATS.md).
	CausalMeta []byte
}

// Write is one conditional write on its way to being durable. Its owner fills
// it in, passes it to Engine.Write, and leaves it alone until Done was called.
type Write struct {
	Bucket unkai.Bucket
	Hash   uint64 // the key's, from core/ring; equal keys have equal hashes
	Key    []byte
	// ExpectedBallot and Promised are the ballot and the promise of the record to be
	// replaced; both 0: there is none.
	ExpectedBallot  unkai.Ballot
	ExpectedPromise unkai.Ballot
	// ReplaceCorrupt puts the record in the place of a damaged one, whatever that was:
	// then Expect and Promised do not count. Where Get finds no damage it is
	// ErrConflict. What the damaged record promised is forgotten, so who asks
	// for it must know from elsewhere that nobody relies on it.
	ReplaceCorrupt bool
	Record         Record
	// Fetched and Accessed are the key's marks of having been read, from this
	// write on; an Accessed of 0 is the time of the write.
	Fetched    bool
	LastAccess uint32
	// LazySync says that nobody waits for it: it may become durable some milliseconds later, with
	// others.
	LazySync bool
	// UseReserve lets the write use part of the space that a full store keeps for deletes. It is for
	// consensus rounds that reads and deletes depend on.
	UseReserve bool
	// Callback is told once, from any goroutine and perhaps before Engine.Write
	// returns, and must not block.
	Callback WriteCallback
	// Err, set before Done is told: nil when the record is durable by the
	// sync policy; else one of this package's errors. After ErrFailed the
	// write is in doubt; after any other it was not applied.
	Err error
	// Next is for whoever has the Write, to keep it in a list.
	Next *Write
}

// WriteCallback hears that a write has ended.
type WriteCallback interface{ WriteDone(*Write) }

// AccessTime says how a read counts for a key's time of last access: the present
// in seconds since 1970, or NoAccess to leave it alone.
type AccessTime uint32

// NoAccess leaves the time of last access and the fetched mark alone.
const NoAccess AccessTime = 0

// ReadResult is what Engine.Get and Engine.Head tell of a key.
type ReadResult struct {
	Record        Record // Value and Tail alias the buffer that Get returned; Head gives neither
	ValueLen      int    // length of the value, in bytes
	CausalMetaLen int    // and of the tail; 0: there is none
	// Unsynced: the record was applied but may still be lost. Nobody outside
	// may be told of it before a Barrier begun after this Get is done.
	Unsynced bool
	// Fetched and Accessed are as they were before this Get. The engine
	// remembers them as well as it can; they are not durable.
	Fetched    bool
	LastAccess uint32
}

// Engine keeps the records of one node. All methods are safe for concurrent
// use, except that nothing may follow Close.
type Engine interface {
	// Get finds the record of a key, appends its value and then its tail to dst and
	// returns the grown dst. A key without a record gives the zero Record and no error; a
	// tombstone is a record. Errors: ErrCorrupt, ErrFailed.
	//
	// It sees every Write that has been applied, durable or not: see
	// Found.Unsynced.
	Get(b unkai.Bucket, hash uint64, key, dst []byte, a AccessTime) (ReadResult, []byte, error)

	// Head is Get without value and tail, and without a trace. It never calls a
	// damaged record absent; but an engine that keeps long values apart does
	// not look at them, and may give a record whose value Get would find
	// damaged.
	Head(b unkai.Bucket, hash uint64, key []byte) (ReadResult, error)

	// Write applies w if the key's record has the ballot w.Expect and the
	// promise w.Promised, and tells w.Done when it is durable. Who writes what
	// Head or Get gave cause for needs no lock in between. Its Key, Value
	// and Tail are copied before Write returns. Writes on one key become durable in the
	// order in which they were applied. It does not wait for the disk; when
	// too much waits already it fails with ErrBusy.
	Write(w *Write)

	// Barrier tells w.Done once everything applied before is durable. Only
	// w.Done and w.Err are used.
	Barrier(w *Write)

	// Scan passes every record of a bucket, tombstones too, to yield: each key
	// that had a record throughout exactly once, in an order of the engine's
	// own. What is passed is valid during the call only. A damaged
	// record is yielded with ErrCorrupt and what it says of its key and hash,
	// which may be damaged too. It holds no lock while yield runs.
	Scan(b unkai.Bucket) iter.Seq2[Entry, error]

	// Snapshot is a Scan of the bucket as it is at the moment of the call,
	// whatever is written during the iteration. Close it.
	Snapshot(b unkai.Bucket) (Snapshot, error)

	// DropBucket forgets every record of a bucket, its floor and its watermark, durably.
	DropBucket(b unkai.Bucket) error

	// MinBallot is the ballot below or at which the bucket has forgotten what it
	// accepted: a key without a record must be treated as promised to it.
	MinBallot(b unkai.Bucket) unkai.Ballot

	// RaiseMinBallot raises the floor of a bucket to at least a ballot, durably.
	RaiseMinBallot(b unkai.Bucket, at unkai.Ballot) error

	// Purge removes the record of a key if its ballot is still the given one,
	// and raises the bucket's floor to at least its promise, in one durable
	// step: a promise outlives the record that it was kept in. It reports
	// ErrConflict when the record has changed, or there is none.
	//
	// At 0 it removes a record that only promises, and also a damaged one. Of
	// that nothing is known, so the floor stays where it is, and the caller
	// answers for it as with Write.Heal. Damage that cannot be told to be the
	// key's stays, and with it ErrCorrupt.
	//
	// A record with a tail is none that it removes: its promise is none.
	Purge(b unkai.Bucket, hash uint64, key []byte, at unkai.Ballot) error

	// PurgeEventual removes the record of a key if it has a tail, and its ballot and promise are
	// still the given ones; durably. The floor stays where it is. It reports ErrConflict
	// when the record has changed, or there is none.
	PurgeEventual(b unkai.Bucket, hash uint64, key []byte, at, promised unkai.Ballot) error

	// Watermark is the one that the bucket was given last; zero: none.
	Watermark(b unkai.Bucket) unkai.Watermark

	// SetWatermark gives the bucket a watermark, durably, and no earlier than everything
	// applied before is durable.
	SetWatermark(b unkai.Bucket, w unkai.Watermark) error

	// SetIndexer has every record that is applied from now on, however it comes, be found by the
	// terms that f has for it: they become durable in the same step, if they are not the ones of the
	// record that it replaces. Where another f was set
	// before, its writes have ended when SetIndexer returns. nil: none. An engine that was just
	// opened has none, so set them before anything is written.
	SetIndexer(f *Indexer)

	// BackfillTerms has the records of a bucket with hashes in a range be found that were applied
	// before SetIndexer; durably. It takes as long as reading them. ErrCorrupt: so are all but
	// those that could not be read.
	BackfillTerms(b unkai.Bucket, r HashRange) error

	// ScanCandidates yields the hashes of all keys whose record has, or had, a term from from.Term
	// to last, in the order of terms and hashes, beginning at from. Of all buckets: the first
	// bits of a hash tell which. It sees every write that has ended; it holds no lock while
	// yield runs.
	//
	// A record that is replaced, purged or dropped leaves its terms: what replaces it may be
	// in doubt, and then other replicas count on being told of the old one. They take room
	// until they are removed. After ErrCorrupt some may be missing: SetIndexer(nil), and then
	// DropIndex of all, is what helps.
	ScanCandidates(from Candidate, last Term) iter.Seq2[Candidate, error]

	// RemoveTerms forgets candidates as Candidates has yielded them, but for those that may
	// have been written again since: these it gives back. The caller has looked, after they were yielded, at all
	// records with that hash, and found that none has the term and no other replica holds an
	// earlier one that has. It need not be durable.
	RemoveTerms(gone []Candidate) (left []Candidate, err error)

	// DropIndex forgets all of an index, durably. What SetIndexer was given does not give its
	// terms any more.
	DropIndex(index uint32) error

	// Stats are the counters at this moment; cheap.
	Stats() Stats

	// Close makes durable what was applied and releases everything.
	Close() error
}

// HashRange are the hashes from First to Last.
type HashRange struct{ First, Last uint64 }

// RangeScanner is an Engine that finds the records of some hashes without a look at the others.
type RangeScanner interface {
	// ScanRanges is Scan of the records whose hashes are in one of the ranges, in the order of
	// hashes and keys. The ranges are in order, and do not overlap.
	ScanRanges(b unkai.Bucket, ranges []HashRange) iter.Seq2[Entry, error]
}

// ScanRanges scans any engine, as it does it best. Damaged records may be of other hashes, and
// come at any time.
func ScanRanges(e Engine, b unkai.Bucket, ranges []HashRange) iter.Seq2[Entry, error] {
	if r, ok := e.(RangeScanner); ok {
		return r.ScanRanges(b, ranges)
	}
	return func(yield func(Entry, error) bool) {
		var found []Entry
		for entry, err := range e.Scan(b) {
			at, in := slices.BinarySearchFunc(ranges, entry.Hash, func(r HashRange, hash uint64) int { return cmp.Compare(r.First, hash) })
			switch {
			case err != nil:
				if !yield(entry, err) {
					return
				}
			case in || at > 0 && entry.Hash <= ranges[at-1].Last:
				found = append(found, entry.clone())
			}
		}
		slices.SortFunc(found, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key)) })
		for _, entry := range found {
			if !yield(entry, nil) {
				return
			}
		}
	}
}

// Entry is a key with its record, in a scan or in Bulk.WriteNew.
type Entry struct {
	Hash   uint64
	Key    []byte
	Record Record
}

func (e Entry) clone() Entry {
	e.Key, e.Record.CausalMeta, e.Record.Item.Value = bytes.Clone(e.Key), bytes.Clone(e.Record.CausalMeta), bytes.Clone(e.Record.Item.Value)
	return e
}

// Snapshot is a view of one bucket at one moment.
type Snapshot interface {
	// All yields as Engine.Scan does. It can be used once.
	All() iter.Seq2[Entry, error]
	Close() error
}

// Stats counts what an engine holds and did. Counts of records are exact, also
// after a crash; each record is one of Items, Tombstones and Promises. One that
// is damaged may or may not be counted, until it is healed, purged or dropped.
type Stats struct {
	Items       int64 // expired ones included
	Tombstones  int64
	Promises    int64 // records in which nothing was accepted yet
	Bytes       int64 // of keys, values and tails of Items
	UsedBytes   int64 // bytes taken from the memory or the disk
	LimitBytes  int64 // bytes it may take; 0: no limit of its own
	Full        bool  // growth is being refused
	Corrupt     int64 // records found damaged since the start
	Syncs       int64 // times the disk was asked to make something durable
	Writes      int64 // writes applied
	CacheHits   int64 // reads answered without the disk, where there is one
	CacheMisses int64
	CacheBytes  int64
}

// Add counts o to s. Full is true if either is.
func (s *Stats) Add(o Stats) {
	s.Items += o.Items
	s.Tombstones += o.Tombstones
	s.Promises += o.Promises
	s.Bytes += o.Bytes
	s.UsedBytes += o.UsedBytes
	s.LimitBytes += o.LimitBytes
	s.Full = s.Full || o.Full
	s.Corrupt += o.Corrupt
	s.Syncs += o.Syncs
	s.Writes += o.Writes
	s.CacheHits += o.CacheHits
	s.CacheMisses += o.CacheMisses
	s.CacheBytes += o.CacheBytes
}
