package disk

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// termIndex stores the entries of the secondary indexes. An entry is a Pebble key without a value, which
// consists of a store.Term and the hash of a record's key. Writes only add entries. RemoveTerms removes
// the stale ones later, and uses termVersions to skip those that were written again.
//
// A stale entry outlives its record because the replacing write may be in doubt, and a query must then still find
// the old value.
type termIndex struct {
	storage
	commits      *committer
	scanRanges   func(kv.Bucket, []store.HashRange) iter.Seq2[store.Entry, error]
	indexer      atomic.Pointer[store.Indexer]      // Nil if there are no indexes
	termVersions atomic.Pointer[store.TermVersions] // Nil until the first indexer is set
	indexCorrupt atomic.Bool                        // Some index entries were unreadable
}

// termSet holds index entries and the indexer that produced them.
type termSet struct {
	indexer *store.Indexer
	entries []store.TermEntry
}

// addRecord adds a record's entries. isNew means that the value is stored or indexed for the first time.
// It lets the indexer update its counters, and does not affect the entries.
func (ts *termSet) addRecord(hash uint64, key []byte, r *store.Record, isNew bool) {
	if ts.indexer == nil {
		return
	}
	var buf [4]store.Term
	for _, t := range ts.indexer.AppendTerms(buf[:0], store.Entry{Hash: hash, Key: key, Record: *r}, isNew) {
		ts.entries = append(ts.entries, t.Entry(hash))
	}
}

// removeUnchanged drops the entries that the replaced record already has, and calls OnOutdated if
// old entries may become stale. The caller holds the shard's lock.
func (ts *termSet) removeUnchanged(w *store.Write, old *recordState) {
	if ts.indexer == nil {
		return
	}
	mayHaveTerms := old.kind == store.KindItem || old.hasCausalMeta || w.ReplaceCorrupt
	if !mayHaveTerms {
		return
	}
	outdated := true
	if len(ts.entries) > 0 && old.raw != nil && old.payloadLen <= store.MaxTermDiffLen {
		var r store.Record
		// An error means that the copy in memory is incomplete or corrupt.
		if err := decodeStored(&r, new(store.Extension), w.Key, old.raw, true /* withBody */); err == nil {
			oldTerms := termSet{indexer: ts.indexer}
			oldTerms.addRecord(w.Hash, w.Key, &r, false /* isNew */)
			ts.entries, outdated = store.DiffTerms(ts.entries, oldTerms.entries)
		}
	}
	if outdated {
		ts.indexer.OnOutdated(w.Hash, w.Key)
	}
}

// bumpTermVersions increments the versions of entries. Call it before their records become visible.
func (x *termIndex) bumpTermVersions(entries []store.TermEntry) {
	if len(entries) == 0 {
		return
	}
	versions := x.termVersions.Load()
	for i := range entries {
		versions.Increment(&entries[i])
	}
}

func appendTerms(b *writeBatch, entries []store.TermEntry) {
	for i := range entries {
		op := b.SetDeferred(layout.TermKeySize, 0)
		layout.AppendTermKey(op.Key[:0], &entries[i])
		b.finishOp(op)
	}
}

// SetIndexer implements store.Engine.
func (x *termIndex) SetIndexer(f *store.Indexer) {
	if f != nil {
		x.termVersions.CompareAndSwap(nil, new(store.TermVersions))
	}
	x.indexer.Store(f)
	x.commits.fenceWriters() // Waits for the writes that use the previous indexer
}

// termBatchSize limits the entries in one batch, because all other writes wait for that batch.
const termBatchSize = 4 << 10

// BackfillTerms implements store.Engine.
func (x *termIndex) BackfillTerms(b kv.Bucket, r store.HashRange) error {
	ts := termSet{indexer: x.indexer.Load()}
	flush := func() error {
		return x.commits.runExclusive(func() error {
			if ts.indexer != x.indexer.Load() {
				return errIndexerChanged
			}
			if err := x.space.admitValue(true /* grows */); err != nil {
				return err
			}
			x.bumpTermVersions(ts.entries)
			batch := x.db.newBatch()
			appendTerms(batch, ts.entries)
			ts.entries = ts.entries[:0]
			return x.commits.commitBatch(batch)
		})
	}
	var scanErr, err error
	for t, entryErr := range x.scanRanges(b, []store.HashRange{r}) {
		if entryErr != nil {
			scanErr = entryErr
			continue
		}
		ts.addRecord(t.Hash, t.Key, &t.Record, true /* isNew */)
		if len(ts.entries) >= termBatchSize {
			if err = flush(); err != nil {
				break
			}
		}
	}
	if err == nil && len(ts.entries) > 0 {
		err = flush()
	}
	if errors.Is(err, errIndexerChanged) {
		return x.BackfillTerms(b, r)
	}
	if err := errors.Join(err, scanErr); err != nil {
		return fmt.Errorf("indexing bucket %d: %w", b, err)
	}
	return nil
}

// errIndexerChanged means that SetIndexer was called while terms were being extracted.
var errIndexerChanged = errors.New("the indexes changed during the operation")

// ScanCandidates implements store.Engine.
func (x *termIndex) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		first, end := from.Term.Entry(from.Hash), last.Entry(math.MaxUint64)
		it, err := x.db.NewIter(&pebble.IterOptions{
			LowerBound: layout.AppendTermKey(nil, &first), UpperBound: append(layout.AppendTermKey(nil, &end), 0),
		})
		if err != nil {
			yield(store.Candidate{}, x.health.reportReadError(nil, err))
			return
		}
		defer func() { _ = it.Close() }() // it.Error is checked below
		for it.First(); it.Valid(); it.Next() {
			entry, ok := layout.SplitTermKey(it.Key())
			if x.health.hasFailed.Load() || !ok {
				break
			}
			c := entry.Candidate()
			c.Version = x.termVersions.Load().Get(&entry)
			if !yield(c, nil) {
				return
			}
		}
		err = it.Error()
		if it.Valid() { // If the store has failed, reportReadError replaces this error
			err = fmt.Errorf("index entry has invalid key length %d", len(it.Key()))
		}
		if err != nil {
			x.indexCorrupt.Store(true)
			yield(store.Candidate{}, x.health.reportReadError(nil, err))
		}
	}
}

// RemoveTerms implements store.Engine. It works in batches, so that writes can commit in between.
func (x *termIndex) RemoveTerms(stale []store.Candidate) (skipped []store.Candidate, err error) {
	for chunk := range slices.Chunk(stale, termBatchSize) {
		err := x.commits.runExclusive(func() error {
			batch := x.db.newBatch()
			for i := range chunk {
				// An entry that is written after this check is in a later commit group.
				entry := chunk[i].Term.Entry(chunk[i].Hash)
				if chunk[i].Version != x.termVersions.Load().Get(&entry) {
					skipped = append(skipped, chunk[i])
					continue
				}
				batch.delete(layout.AppendTermKey(nil, &entry))
			}
			x.space.garbage.Add(int64(batch.Len()))
			x.space.hasDeletes.Store(true)
			return x.commits.commitBatch(batch)
		})
		if err != nil {
			return nil, fmt.Errorf("removing index entries: %w", err)
		}
	}
	return skipped, nil
}

// DropIndex implements store.Engine.
func (x *termIndex) DropIndex(index uint32) error {
	first, last := store.TermBounds(index)
	low, high := first.Entry(0), last.Entry(math.MaxUint64)
	from, to := layout.AppendTermKey(nil, &low), append(layout.AppendTermKey(nil, &high), 0)
	err := x.commits.runExclusive(func() error {
		batch := x.db.newBatch()
		batch.deleteRange(from, to)
		x.space.hasDeletes.Store(true)
		if err := x.commits.commitBatch(batch); err != nil || !x.indexCorrupt.Load() {
			return err
		}
		return x.db.exciseRange(from, to) // Otherwise a compaction would have to read the corrupt blocks
	})
	if err != nil {
		return fmt.Errorf("dropping index %d: %w", index, err)
	}
	return nil
}
