package replica

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/merkle"
)

// BackupID is one that somebody keeps of what the cluster holds, and brings up to date run by run.
type BackupID struct {
	ID      uint64 // 0: nobody does
	PrevRun uint32 // the run that has read the bucket before
	Run     uint32 // the one that reads it now
}

const (
	// maxCopies is of how many copies a bucket notes what they lack.
	maxCopies = 4
	// maxJournals is what that may take of a node's memory, about.
	maxJournals = 64 << 20
	// perChange is what a change takes beside its key.
	perChange = 112
	// maxRuns is how many runs may find nothing, or be interrupted, before their changes are forgotten.
	maxRuns = 16
	// mostChanged is one of how many records may have changed: to read all is not much dearer then.
	// fewChanged are always noted.
	mostChanged = 8
	fewChanged  = 64
)

// ChangedKey is what has become of a key between two looks at its bucket's sums.
type ChangedKey struct {
	Key         string
	Hash        uint64
	Delta       uint64       // by how much that changes the sum
	LastVersion unkai.Ballot // what its record counts as (see Sum), or 0. Where a purge has met a write that may be wrong
}

// journal has the changes of a bucket that copies lack. The tree's lock is held.
type journal struct {
	copies []*lacking // the one that was brought up to date last is the last
	held   *atomic.Int64
}

// lacking are the changes that a copy lacks.
type lacking struct {
	id     uint64
	since  uint32
	run    uint32
	closed []*changes // from run since to run; they do not change any more
	open   *changes   // after run
}

type changes struct {
	of   map[string]*ChangedKey
	size int64
}

// note notes a change of a bucket with so many records, and reports whether any copy is left that
// needs it.
func (j *journal) note(hash uint64, key []byte, old, next unkai.Ballot, records int64) bool {
	delta := merkle.Delta(hash, old, next)
	for _, c := range j.copies {
		one := c.open.of[string(key)]
		if one == nil {
			one = &ChangedKey{Key: string(key), Hash: hash}
			c.open.of[one.Key] = one
			size := int64(len(key) + perChange)
			c.open.size += size
			j.held.Add(size)
		}
		one.Delta += delta
		one.LastVersion = next
	}
	j.copies = slices.DeleteFunc(j.copies, func(c *lacking) bool {
		return int64(len(c.open.of)) > fewChanged+records/mostChanged && j.forget(c.open, c.closed...)
	})
	if j.held.Load() > maxJournals && len(j.copies) > 0 {
		j.end(0)
	}
	return len(j.copies) > 0
}

// end ends what is noted for a copy.
func (j *journal) end(i int) {
	j.forget(j.copies[i].open, j.copies[i].closed...)
	j.copies = slices.Delete(j.copies, i, i+1)
}

func (j *journal) forget(open *changes, closed ...*changes) bool {
	j.held.Add(-open.size)
	for _, some := range closed {
		j.held.Add(-some.size)
	}
	return true
}

// read notes that a copy is being brought up to date, and reports whether all is known that it lacks.
func (j *journal) read(c BackupID) (known bool) {
	next := &lacking{id: c.ID, since: c.PrevRun, run: c.Run, open: &changes{of: map[string]*ChangedKey{}}}
	if i := slices.IndexFunc(j.copies, func(o *lacking) bool { return o.id == c.ID }); i >= 0 {
		was := j.copies[i]
		switch {
		case c.PrevRun == was.run:
			next.closed = []*changes{was.open}
		case c.PrevRun == was.since && len(was.closed) > 0 && len(was.closed) < maxRuns: // that run had nothing to keep, or was interrupted
			if next.closed = was.closed; len(was.open.of) > 0 {
				next.closed = append(slices.Clip(was.closed), was.open)
			}
		}
		for _, some := range next.closed {
			j.held.Add(some.size)
		}
		j.end(i)
	} else if len(j.copies) == maxCopies {
		j.end(0)
	}
	j.copies = append(j.copies, next)
	return next.closed != nil
}

// endJournal ends a bucket's journal: nobody knows what has changed. The tree's lock is held.
func (t *tree) endJournal() {
	if t.journal == nil {
		return
	}
	for len(t.journal.copies) > 0 {
		t.journal.end(0)
	}
	t.journal = nil
}

// StartBackup gives the sums of a bucket, of at most 2^level slices; none: they are not known. What
// changes from then on is noted for who keeps a copy. It reports whether Changes has all that this
// lacks.
func (r *Local) StartBackup(b unkai.Bucket, level int, c BackupID) (sums []uint64, known bool) {
	t := &r.trees[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.known || t.blind {
		return nil, false
	}
	level = min(level, t.sums.Depth())
	sums = make([]uint64, 1<<level)
	for n := range sums {
		sums[n] = t.sums.Digest(level, uint32(n))
	}
	if c.ID == 0 {
		return sums, false
	}
	if t.journal == nil {
		t.journal = &journal{held: &r.journals}
	}
	t.noting = true
	return sums, t.journal.read(c)
}

// ChangedKeys are those between the two runs of a copy, in the order of hashes and keys. A key that is as
// it was belongs to them: the copy may have it as it was between. It reports false if they are not known
// any more.
func (r *Local) ChangedKeys(b unkai.Bucket, c BackupID) (all []ChangedKey, known bool) {
	t := &r.trees[b]
	t.mu.Lock()
	var closed []*changes
	if t.journal != nil {
		for _, o := range t.journal.copies {
			if o.id == c.ID && o.since == c.PrevRun && o.run == c.Run {
				closed = o.closed
			}
		}
	}
	t.mu.Unlock()
	for _, some := range closed {
		for _, one := range some.of {
			all = append(all, *one)
		}
	}
	// Later ones come later.
	slices.SortStableFunc(all, func(a, b ChangedKey) int { return cmp.Or(cmp.Compare(a.Hash, b.Hash), strings.Compare(a.Key, b.Key)) })
	out := all[:0]
	for _, one := range all {
		if n := len(out); n > 0 && out[n-1].Key == one.Key {
			one.Delta += out[n-1].Delta
			out = out[:n-1]
		}
		out = append(out, one)
	}
	return out, closed != nil
}
