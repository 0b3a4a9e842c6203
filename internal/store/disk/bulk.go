package disk

import (
	"bytes"
	"errors"
	"math/bits"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// WriteNew stores the records of a bucket migration as sorted runs. A sortedRunBuilder creates a sorted run in three
// steps. It notes each key's version counter, looks the keys up in Pebble without a lock, and applies those whose
// counter is unchanged. A version counter counts the writes to the keys that hash to it, so a change means that the
// lookup may be stale. See sortedRun and shard.versions.
//
// Compared with single writes, sorted runs save about 40 % of the store's CPU time for values of 100 bytes, and 24 %
// for values of 4 kB. These are medians of three rounds of BenchmarkCopy, which includes flushes and compactions.

const (
	// maxSortedRunEntries is the maximum number of records in a sorted run. They share one Pebble iterator, and an
	// index among them fits into one byte.
	maxSortedRunEntries = 256
	_                   = uint64(1<<8 - maxSortedRunEntries)
	// maxSortedRunAttempts limits the attempts for keys whose version counter changed during the lookup.
	// The cause is usually another key that shares the counter.
	// WriteNew reports the remaining keys as skipped.
	maxSortedRunAttempts = 3
)

// WriteNew implements store.Engine. Sorted new keys share one iterator instead of needing a
// lookup each, and go into the batch without further sorting. They bypass the cache so that they do
// not evict records that clients read.
func (e *Engine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	completion := &sortedRunCompletion{w: w}
	completion.pending.Store(1) // Keeps w from completing until all sorted runs are queued
	for at := 0; at < len(entries); {
		n := 1
		for at+n < len(entries) && n < maxSortedRunEntries && isOrdered(&entries[at+n-1], &entries[at+n]) {
			n++
		}
		skipped = e.writeSortedRun(b, entries[at:at+n], at, skipped, completion)
		at += n
	}
	e.commits.wakeCommitter()
	completion.finishSortedRun(nil)
	return skipped
}

// isOrdered reports whether a sorts strictly before b, by hash and then by key.
func isOrdered(a, b *store.Entry) bool {
	if a.Hash != b.Hash {
		return a.Hash < b.Hash
	}
	return bytes.Compare(a.Key, b.Key) < 0
}

// keyLookup is what a sortedRunBuilder last observed of a key. It may be stale once the shard is unlocked.
type keyLookup struct {
	mixed   uint64 // See mixHash
	version uint32 // The key's counter in shard.versions before the lookup
	outcome lookupOutcome
}

type lookupOutcome uint8

const (
	outcomeAbsent  lookupOutcome = iota // No record was found
	outcomeSkipped                      // The key has or may have a record, or the entry is invalid
	outcomeRetry                        // The key's version counter changed after the lookup
	outcomeWritten                      // The entry is in a sorted run
)

// sortedRunBuilder holds the state of one writeSortedRun call.
type sortedRunBuilder struct {
	e       *Engine
	bucket  kv.Bucket
	entries []store.Entry
	lookups []keyLookup // Indexed like entries
	shards  uint64      // A bit for each shard that has one of the keys
}

// writeSortedRun writes sorted, mostly new keys of one bucket. As in readState, a lookup made without
// the shard's lock is valid if the key's version counter has not changed.
// It appends the entries that it did not write to skipped, as indexes counted from first.
func (e *Engine) writeSortedRun(
	b kv.Bucket, entries []store.Entry, first int, skipped []int, completion *sortedRunCompletion,
) []int {
	rb := e.newSortedRunBuilder(b, entries)
	for range maxSortedRunAttempts {
		rb.lookUpInMemory()
		if err := rb.lookUpInPebble(); err != nil {
			break // The caller's single writes will find out which keys are corrupt
		}
		if !rb.applySortedRun(completion) {
			break
		}
	}
	for i := range entries {
		if rb.lookups[i].outcome != outcomeWritten {
			skipped = append(skipped, first+i)
		}
	}
	return skipped
}

// newSortedRunBuilder marks the invalid entries as skipped.
func (e *Engine) newSortedRunBuilder(b kv.Bucket, entries []store.Entry) *sortedRunBuilder {
	rb := &sortedRunBuilder{e: e, bucket: b, entries: entries, lookups: make([]keyLookup, len(entries))}
	for i := range entries {
		entry, lookup := &entries[i], &rb.lookups[i]
		lookup.mixed = mixHash(b, entry.Hash)
		if checkKey(entry.Hash, entry.Key) != nil || entry.Record.Validate() != nil {
			lookup.outcome = outcomeSkipped
		}
		rb.shards |= 1 << shardOf(lookup.mixed)
	}
	return rb
}

// lookUpInMemory records the version counters of the remaining keys and skips keys with pending
// writes. It ignores the cache, because Pebble has every cached record.
func (rb *sortedRunBuilder) lookUpInMemory() {
	for i := range rb.entries {
		entry, lookup := &rb.entries[i], &rb.lookups[i]
		if lookup.outcome != outcomeAbsent && lookup.outcome != outcomeRetry {
			continue
		}
		lookup.outcome = outcomeAbsent
		s := &rb.e.mem.shards[shardOf(lookup.mixed)]
		s.mu.Lock()
		lookup.version = s.versions[versionSlot(lookup.mixed)]
		_, pending := s.findPending(keyID{mixed: lookup.mixed, bucket: rb.bucket}, entry.Key)
		if pending != nil || rb.e.mem.sortedRuns.findRecord(rb.bucket, entry.Hash, entry.Key) != nil {
			lookup.outcome = outcomeSkipped
		}
		s.mu.Unlock()
	}
}

// lookUpInPebble skips the keys that have a record in Pebble.
func (rb *sortedRunBuilder) lookUpInPebble() (err error) {
	e := rb.e
	if e.db.testHookLoaded != nil {
		defer e.db.testHookLoaded()
	}
	first, last := &rb.entries[0], &rb.entries[len(rb.entries)-1]
	bounds := layout.AppendRecordKey(make([]byte, 0, 2*(layout.RecordKeyPrefixLen+maxKeyLength)+1), rb.bucket,
		first.Hash, first.Key)
	n := len(bounds)
	bounds = append(layout.AppendRecordKey(bounds, rb.bucket, last.Hash, last.Key), 0)
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: bounds[:n], UpperBound: bounds[n:]})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var keyBuf [layout.RecordKeyPrefixLen + maxKeyLength]byte
	valid := it.First()
	for i := 0; i < len(rb.entries) && valid; i++ {
		entry := &rb.entries[i]
		key := layout.AppendRecordKey(keyBuf[:0], rb.bucket, entry.Hash, entry.Key)
		if bytes.Compare(it.Key(), key) < 0 {
			valid = it.SeekGE(key)
		}
		if valid && bytes.Equal(it.Key(), key) && rb.lookups[i].outcome == outcomeAbsent {
			rb.lookups[i].outcome = outcomeSkipped
		}
	}
	return it.Error()
}

// applySortedRun applies the keys that are still absent as one sorted run. It reports whether other keys should
// be looked up again.
func (rb *sortedRunBuilder) applySortedRun(completion *sortedRunCompletion) (retry bool) {
	r := rb.encodeSortedRun()
	if len(r.entries) == 0 {
		return false
	}
	e := rb.e
	for m := rb.shards; m != 0; m &= m - 1 {
		e.mem.shards[bits.TrailingZeros64(m)].mu.Lock() // Lock order: ascending shard index
	}
	if e.canApplySortedRun(r) {
		retry = rb.removeChanged(r)
		if len(r.entries) > 0 {
			rb.markApplied(r)
			completion.pending.Add(1)
			r.completion = completion
			e.mem.sortedRuns.addSortedRun(r)
		}
	}
	for m := rb.shards; m != 0; m &= m - 1 {
		e.mem.shards[bits.TrailingZeros64(m)].mu.Unlock()
	}
	return retry
}

// encodeSortedRun returns a sorted run of the entries whose keys were found absent. It needs no lock.
func (rb *sortedRunBuilder) encodeSortedRun() *sortedRun {
	size, n := 0, 0
	for i := range rb.entries {
		if entry := &rb.entries[i]; rb.lookups[i].outcome == outcomeAbsent {
			size += len(entry.Key) + store.MaxHeaderLen + entry.Record.Len()
			n++
		}
	}
	r := &sortedRun{
		bucket:  rb.bucket,
		entries: make([]sortedRunEntry, 0, n),
		data:    make([]byte, 0, size),
		terms:   termSet{indexer: rb.e.indexer.Load()},
	}
	for i := range rb.entries {
		entry := &rb.entries[i]
		if rb.lookups[i].outcome != outcomeAbsent {
			continue
		}
		x := sortedRunEntry{
			hash: entry.Hash, due: store.DueTime(&entry.Record), index: uint8(i), key: uint32(len(r.data)),
		}
		r.data = append(r.data, entry.Key...)
		x.record = uint32(len(r.data))
		r.data = appendStored(r.data, entry.Key, &entry.Record, store.Extension{})
		x.end = uint32(len(r.data))
		r.terms.addRecord(entry.Hash, entry.Key, &entry.Record, true /* isNew */)
		r.grows = r.grows || entry.Record.Kind() != store.KindTombstone
		r.entries = append(r.entries, x)
	}
	return r
}

// canApplySortedRun reports whether the engine accepts r now. The caller holds the locks of r's shards.
func (e *Engine) canApplySortedRun(r *sortedRun) bool {
	if e.health.checkOpen() != nil {
		return false
	}
	hasCurrentTerms := r.terms.indexer == e.indexer.Load()
	isDropping := e.buckets.dropGates[r.bucket].Load() != nil
	isBusy := e.mem.pendingBytes.Load() >= e.space.pendingLimit()
	if !hasCurrentTerms || isDropping || isBusy {
		return false
	}
	if e.space.admitAny() != nil {
		return false
	}
	return !r.grows || e.space.admitValue(true /* grows */) == nil
}

// removeChanged removes from r the keys that may have been written since they were looked up, and
// reports whether there were any. Their secondary index entries stay in r, which is safe because a query
// checks each entry against its record. The caller holds the locks of r's shards.
func (rb *sortedRunBuilder) removeChanged(r *sortedRun) bool {
	before := len(r.entries)
	r.entries = slices.DeleteFunc(r.entries, func(x sortedRunEntry) bool {
		lookup := &rb.lookups[x.index]
		if lookup.version == rb.e.mem.shards[shardOf(lookup.mixed)].versions[versionSlot(lookup.mixed)] {
			return false
		}
		lookup.outcome = outcomeRetry
		return true
	})
	return len(r.entries) < before
}

// markApplied updates versions and counters for r's records. The caller holds the locks of r's
// shards.
func (rb *sortedRunBuilder) markApplied(r *sortedRun) {
	for i := range r.entries {
		at := r.entries[i].index
		lookup, entry := &rb.lookups[at], &rb.entries[at]
		lookup.outcome = outcomeWritten
		s := &rb.e.mem.shards[shardOf(lookup.mixed)]
		s.invalidateLookups(lookup.mixed)
		s.writes++
		c := layout.CountOfEntry(entry)
		s.counts.Add(c)
		s.takenCounts.Add(c) // The sorted run carries these counts into its commit group
		r.counts.Add(c)
	}
	rb.e.bumpTermVersions(r.terms.entries)
	r.weight = int64(len(r.data) + len(r.entries)*sortedRunEntrySize + len(r.terms.entries)*layout.TermKeySize)
	rb.e.mem.pendingBytes.Add(r.weight)
}
