package disk

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

// found is a record's terms, and what they are by.
type found struct {
	by      *store.Indexer
	entries []store.TermEntry
}

// add appends the terms of a record to those of others.
func (f *found) add(hash uint64, key []byte, r *store.Record, isNew bool) {
	if f.by == nil {
		return
	}
	var room [4]store.Term
	for _, t := range f.by.AppendTerms(room[:0], store.Entry{Hash: hash, Key: key, Record: *r}, isNew) {
		f.entries = append(f.entries, t.Entry(hash))
	}
}

// without leaves out what the record that is replaced is found by, too. The lock of its shard is held.
func (f *found) without(w *store.Write, old state) {
	if f.by == nil || old.kind != store.KindItem && !old.tail && !w.ReplaceCorrupt {
		return
	}
	outdated := true
	if len(f.entries) > 0 && old.raw != nil && old.length <= store.MaxTermDiffLen {
		if r, err := store.DecodeRecord(w.Key, old.raw); err == nil { // else that memory was damaged
			was := found{by: f.by}
			was.add(w.Hash, w.Key, &r, false)
			f.entries, outdated = store.DiffTerms(f.entries, was.entries, f.by.IsIndexed(&r))
		}
	}
	if outdated {
		f.by.OnOutdated(w.Hash, w.Key)
	}
}

// wrote counts entries that are about to be written. Nobody sees the records yet.
func (e *Engine) wrote(entries []store.TermEntry) {
	if len(entries) == 0 {
		return
	}
	for i, v := 0, e.versions.Load(); i < len(entries); i++ {
		v.Increment(&entries[i])
	}
}

// appendTerms appends entries to a batch.
func appendTerms(b *pebble.Batch, entries []store.TermEntry) error {
	for i := range entries {
		op := b.SetDeferred(termKeySize, 0)
		appendTermKey(op.Key[:0], &entries[i])
		if err := op.Finish(); err != nil {
			return fmt.Errorf("writing an index entry: %w", err)
		}
	}
	return nil
}

// SetIndexer implements store.Engine.
func (e *Engine) SetIndexer(f *store.Indexer) {
	if f != nil {
		e.versions.CompareAndSwap(nil, new(store.TermVersions))
	}
	e.terms.Store(f)
	e.fence()
}

// termsAtOnce is how many entries are written or removed as one batch.
const termsAtOnce = 4 << 10

// BackfillTerms implements store.Engine.
func (e *Engine) BackfillTerms(b unkai.Bucket, r store.HashRange) error {
	f := found{by: e.terms.Load()}
	flush := func() error {
		return e.exclusive(func() error {
			if f.by != e.terms.Load() {
				return errTerms
			}
			if err := e.space.admit(true); err != nil {
				return err
			}
			e.wrote(f.entries)
			batch := e.db.NewBatch()
			if err := appendTerms(batch, f.entries); err != nil {
				return err
			}
			f.entries = f.entries[:0]
			return e.once(batch)
		})
	}
	var damaged, err error
	for t, bad := range e.ScanRanges(b, []store.HashRange{r}) {
		if bad != nil {
			damaged = bad
			continue
		}
		if f.add(t.Hash, t.Key, &t.Record, true); len(f.entries) >= termsAtOnce {
			if err = flush(); err != nil {
				break
			}
		}
	}
	if err == nil && len(f.entries) > 0 {
		err = flush()
	}
	if errors.Is(err, errTerms) {
		return e.BackfillTerms(b, r)
	}
	if err := errors.Join(err, damaged); err != nil {
		return fmt.Errorf("indexing bucket %d: %w", b, err)
	}
	return nil
}

// errTerms: other terms were set while those of records were asked for.
var errTerms = errors.New("the indexes changed during the operation")

// ScanCandidates implements store.Engine.
func (e *Engine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		first, end := from.Term.Entry(from.Hash), last.Entry(math.MaxUint64)
		it, err := e.db.NewIter(&pebble.IterOptions{
			LowerBound: appendTermKey(nil, &first), UpperBound: append(appendTermKey(nil, &end), 0),
		})
		if err != nil {
			yield(store.Candidate{}, e.unreadable(nil, err))
			return
		}
		defer func() { _ = it.Close() }() // its error is seen below
		for it.First(); it.Valid(); it.Next() {
			x, ok := splitTermKey(it.Key())
			if e.broken.Load() || !ok {
				break
			}
			c := x.Candidate()
			c.Version = e.versions.Load().Get(&x)
			if !yield(c, nil) {
				return
			}
		}
		err = it.Error()
		if it.Valid() {
			err = fmt.Errorf("index entry has invalid key length %d", len(it.Key()))
		}
		if err != nil {
			e.hurt.Store(true)
			yield(store.Candidate{}, e.unreadable(nil, err))
		}
	}
}

// RemoveTerms implements store.Engine. Writes wait for some of the entries at a time, not for all.
func (e *Engine) RemoveTerms(gone []store.Candidate) (left []store.Candidate, err error) {
	for some := range slices.Chunk(gone, termsAtOnce) {
		err := e.exclusive(func() error {
			batch := e.db.NewBatch()
			for i := range some {
				// What is written from now on is in a later group.
				x := some[i].Term.Entry(some[i].Hash)
				if some[i].Version != e.versions.Load().Get(&x) {
					left = append(left, some[i])
					continue
				}
				if err := batch.Delete(appendTermKey(nil, &x), nil); err != nil {
					return err
				}
			}
			e.space.garbage.Add(int64(batch.Len()))
			e.space.removed.Store(true)
			return e.once(batch)
		})
		if err != nil {
			return nil, fmt.Errorf("removing index entries: %w", err)
		}
	}
	return left, nil
}

// DropIndex implements store.Engine.
func (e *Engine) DropIndex(index uint32) error {
	first, last := store.TermBounds(index)
	low, high := first.Entry(0), last.Entry(math.MaxUint64)
	from, to := appendTermKey(nil, &low), append(appendTermKey(nil, &high), 0)
	err := e.exclusive(func() error {
		batch := e.db.NewBatch()
		if err := batch.DeleteRange(from, to, nil); err != nil {
			return err
		}
		e.space.removed.Store(true)
		if err := e.once(batch); err != nil || !e.hurt.Load() {
			return err
		}
		return e.excise(from, to)
	})
	if err != nil {
		return fmt.Errorf("dropping index %d: %w", index, err)
	}
	return nil
}
