package sim

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"unkai"
	"unkai/internal/store"
)

// entries are what records can be found by, on a disk.
type entries map[store.TermEntry]bool

func (d *Disk) enter(all []store.TermEntry) {
	if d.terms == nil && len(all) > 0 {
		d.terms = entries{}
	}
	for _, x := range all {
		d.terms[x] = true
	}
}

// entriesOf are the ones of a record but for those that an earlier one has. The lock is held.
func (e *Engine) entriesOf(t store.Entry, was store.Record) (all []store.TermEntry) {
	if e.terms == nil {
		return nil
	}
	before := e.terms.Extract(nil, store.Entry{Hash: t.Hash, Key: t.Key, Record: was})
	added, _ := store.DiffTerms(e.terms.Extract(nil, t), before, e.terms.IsIndexed(&was))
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
	if e.terms = f; f != nil && e.versions == nil {
		e.versions = new(store.TermVersions)
	}
}

// BackfillTerms implements store.Engine.
func (e *Engine) BackfillTerms(b unkai.Bucket, r store.HashRange) error {
	var all []store.TermEntry
	var damaged error
	err := e.await(func(k *bucket) error {
		for _, key := range slices.Sorted(maps.Keys(k.records)) {
			h := k.records[key]
			if h.hash < r.First || h.hash > r.Last {
				continue
			}
			if h.spoilt != nil {
				damaged = h.damage(key)
				continue
			}
			all = append(all, e.entriesOf(store.Entry{Hash: h.hash, Key: []byte(key), Record: h.record}, store.Record{})...)
		}
		return nil
	}, change{bucket: b, about: ofAll, do: func(d *Disk) { d.enter(all) }})
	return cmp.Or(err, damaged)
}

// ScanCandidates implements store.Engine: those that a crash would leave.
func (e *Engine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		e.mu.Lock()
		err := e.broken()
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

// RemoveTerms implements store.Engine. What has replaced the records comes first, and what is
// written again stays, though it is durable before.
func (e *Engine) RemoveTerms(gone []store.Candidate) (left []store.Candidate, err error) {
	err = e.await(func(*bucket) error { return nil }, change{about: ofNone, do: func(d *Disk) {
		left = nil // it is done again when it becomes durable
		for i := range gone {
			if x := gone[i].Term.Entry(gone[i].Hash); gone[i].Version == e.versions.Get(&x) {
				delete(d.terms, x)
			} else {
				left = append(left, gone[i])
			}
		}
	}})
	return left, err
}

// DropIndex implements store.Engine.
func (e *Engine) DropIndex(index uint32) error {
	return e.await(func(*bucket) error { return nil }, change{about: ofNone, do: func(d *Disk) {
		maps.DeleteFunc(d.terms, func(x store.TermEntry, _ bool) bool { return x.Candidate().Term.Index == index })
	}})
}
