package sim

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file implements the secondary indexes of the simulated engine. An index entry pairs a term with a key's
// hash. A scan returns entries as candidates, because the key may no longer have the term. An entry's version
// rises when it is written, so that RemoveTerms can detect a write since the scan.
//
// commitChange (journal.go) runs its first argument once, under e.mu. It applies the change to the visible state at
// once, and to e.disk at the simulated fsync, for which it waits.

// termSet holds the secondary index entries of a disk.
type termSet map[store.TermEntry]bool

func (d *Disk) addTerms(all []store.TermEntry) {
	if d.terms == nil && len(all) > 0 {
		d.terms = termSet{}
	}
	for _, x := range all {
		d.terms[x] = true
	}
}

// newTermEntries returns the index entries that t has and old lacks, and increments their versions.
// e.mu must be held.
func (e *Engine) newTermEntries(t store.Entry, old store.Record) (all []store.TermEntry) {
	if e.indexer == nil {
		return nil
	}
	before := e.indexer.Extract(nil, store.Entry{Hash: t.Hash, Key: t.Key, Record: old})
	added, _ := store.DiffTerms(e.indexer.Extract(nil, t), before)
	for _, term := range added {
		x := term.Entry(t.Hash)
		e.versions.Increment(&x)
		all = append(all, x)
	}
	return all
}

// SetIndexer implements store.Engine.
func (e *Engine) SetIndexer(f *store.Indexer) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.indexer = f; f != nil && e.versions == nil {
		e.versions = new(store.TermVersions)
	}
}

// BackfillTerms implements store.Engine.
func (e *Engine) BackfillTerms(b kv.Bucket, r store.HashRange) error {
	var all []store.TermEntry
	var corruptErr error
	err := e.commitChange(func(k *bucket) error {
		for _, key := range slices.Sorted(maps.Keys(k.records)) {
			h := k.records[key]
			if h.hash < r.First || h.hash > r.Last {
				continue
			}
			if h.corrupt != nil {
				corruptErr = h.corruptionError(key)
				continue
			}
			all = append(all, e.newTermEntries(store.Entry{Hash: h.hash, Key: []byte(key), Record: h.record}, store.Record{})...)
		}
		return nil
	}, change{bucket: b, scope: scopeBucket, do: func(d *Disk) { d.addTerms(all) }})
	return cmp.Or(err, corruptErr)
}

// ScanCandidates implements store.Engine. It returns only durable entries.
func (e *Engine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		e.mu.Lock()
		err := e.checkAlive()
		first, end := from.Term.Entry(from.Hash), last.Entry(1<<64-1)
		var all []store.Candidate
		for x := range e.disk.terms {
			if bytes.Compare(x[:], first[:]) >= 0 && bytes.Compare(x[:], end[:]) <= 0 {
				c := x.Candidate()
				c.Version = e.versions.Get(&x)
				all = append(all, c)
			}
		}
		e.mu.Unlock()
		if err != nil {
			yield(store.Candidate{}, err)
			return
		}
		slices.SortFunc(all, func(a, b store.Candidate) int {
			x, y := a.Term.Entry(a.Hash), b.Term.Entry(b.Hash)
			return bytes.Compare(x[:], y[:])
		})
		for _, c := range all {
			if !yield(c, nil) {
				return
			}
		}
	}
}

// RemoveTerms implements store.Engine. The removal becomes durable after all earlier writes. An
// entry that was written again is kept, even if that write becomes durable first.
func (e *Engine) RemoveTerms(obsolete []store.Candidate) (kept []store.Candidate, err error) {
	err = e.commitChange(func(*bucket) error { return nil }, change{scope: scopeBarrier, do: func(d *Disk) {
		kept = nil // This function runs again when the change becomes durable
		for i := range obsolete {
			if x := obsolete[i].Term.Entry(obsolete[i].Hash); obsolete[i].Version == e.versions.Get(&x) {
				delete(d.terms, x)
			} else {
				kept = append(kept, obsolete[i])
			}
		}
	}})
	return kept, err
}

// DropIndex implements store.Engine.
func (e *Engine) DropIndex(index uint32) error {
	return e.commitChange(func(*bucket) error { return nil }, change{scope: scopeBarrier, do: func(d *Disk) {
		maps.DeleteFunc(d.terms, func(x store.TermEntry, _ bool) bool { return x.Candidate().Term.Index == index })
	}})
}
