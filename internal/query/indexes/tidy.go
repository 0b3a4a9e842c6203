package indexes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	// tidyEvery is how often it is looked whether much may not be true any more: that is when as
	// many records have lost terms as an eighth of all entries, and tidyLeast at least.
	tidyEvery = 10 * time.Second
	tidyLeast = 100
	// tidyAtOnce is how many candidates are looked at together: many, so that there are several of
	// a bucket. partAtOnce is how many of one.
	tidyAtOnce = 64 << 10
	partAtOnce = 1024
	// readAtOnce is how many entries are read without a rest.
	readAtOnce = 16 << 10
	// leftAfter is how long after a change of the topology what it left has gone: buckets that are
	// held elsewhere. Nobody notes their hashes.
	leftAfter = 10 * time.Minute
)

// touched knows of which hashes records have lost terms: only their entries may not be true any more.
type touched struct {
	words [1 << 18]atomic.Uint64
	count atomic.Int64 // of those records
}

func (t *touched) slot(hash uint64) (*atomic.Uint64, uint64) {
	return &t.words[hash>>6%uint64(len(t.words))], 1 << (hash % 64)
}

// prepare has the memory fetched that note may need soon.
func (t *touched) prepare(hash uint64) {
	word, _ := t.slot(hash)
	store.PrefetchLine(unsafe.Pointer(word))
}

func (t *touched) note(hash uint64) {
	t.count.Add(1)
	t.again(hash)
}

// again has a hash be looked at the next time, whenever that is.
func (t *touched) again(hash uint64) {
	if word, bit := t.slot(hash); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// take empties it into another one.
func (t *touched) take() *touched {
	was := new(touched)
	was.count.Store(t.count.Swap(0))
	for i := range t.words {
		was.words[i].Store(t.words[i].Swap(0))
	}
	return was
}

func (t *touched) has(hash uint64) bool {
	word, bit := t.slot(hash)
	return word.Load()&bit != 0
}

// tidy removes entries that are no longer true, if there may be many.
func (k *Maintainer) tidy(ctx context.Context) error {
	if k.touched == nil {
		return nil
	}
	if e := k.Topology().Epoch; e != k.epoch {
		k.epoch, k.left = e, time.Now().Add(leftAfter)
	}
	switch {
	case !k.left.IsZero() && time.Now().After(k.left):
		k.tidied, k.left = false, time.Now().Add(leftAfter) // again then, unless this goes well
		err := k.CollectGarbage(ctx)
		if k.tidied {
			k.left = time.Time{}
		}
		return err
	case k.touched.count.Load() < max(tidyLeast, k.entries/8):
		return nil
	}
	return k.CollectGarbage(ctx)
}

// CollectGarbage removes entries that are no longer true. The first time it compares all with the records, and
// then looks at those of keys that have lost terms since.
func (k *Maintainer) CollectGarbage(ctx context.Context) error {
	k.mu.Lock()
	ready := k.ready
	k.mu.Unlock()
	if len(ready) == 0 {
		return nil
	}
	written, all := k.touched.take(), !k.tidied
	// Items stand in for entries that were not counted yet: the first time, and after many new keys.
	k.most = max(k.entries, k.Engine.Stats().Items, tidyAtOnce) - written.count.Load()
	k.tidied, k.entries = false, 0
	if err := k.settle(ctx); err != nil {
		return err
	}
	var err error
	suspect := written.has
	if all {
		suspect, err = k.suspects(ctx, ready)
	}
	if err == nil {
		err = k.examineSuspects(ctx, ready, suspect)
	}
	if k.tidied = err == nil; errors.Is(err, errChanged) {
		return nil
	}
	return err
}

// examineSuspects counts all entries, and examines those of some hashes.
func (k *Maintainer) examineSuspects(ctx context.Context, ready set, suspect func(hash uint64) bool) error {
	var part []store.Candidate
	err := k.eachEntry(ctx, ready, func(c store.Candidate) {
		if k.entries++; suspect(c.Hash) {
			part = append(part, c)
		}
	}, func() error {
		if len(part) < tidyAtOnce {
			return nil
		}
		full := part
		part = part[:0]
		return k.examine(ctx, ready, full)
	})
	if err != nil {
		return err
	}
	return k.examine(ctx, ready, part)
}

// eachEntry visits all entries. After each few thousand it lets go of the store, makes way for clients,
// and calls between, if there is one.
func (k *Maintainer) eachEntry(ctx context.Context, ready set, visit func(store.Candidate), between func() error) error {
	for _, x := range ready {
		first, last := store.TermBounds(x.number)
		for from, n := (store.Candidate{Term: first}), readAtOnce; n == readAtOnce; {
			n = 0
			for c, err := range k.Candidates(from, last) {
				if err != nil {
					return fmt.Errorf("read an index: %w", err)
				}
				visit(c)
				if n++; n == readAtOnce {
					from = c.Next()
					break
				}
			}
			err := k.yield(ctx, n*len(store.TermEntry{}))
			if err == nil && between != nil {
				err = between()
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// errChanged ends a tidy for a change of the indexes, which need not wait for it.
var errChanged = errors.New("the indexes have changed")

// yield makes way for clients after so many bytes were read.
func (k *Maintainer) yield(ctx context.Context, bytes int) error {
	switch _, _, changed := k.wanted(); {
	case changed || k.hurt.Load():
		return errChanged
	case k.touched.count.Load() > k.most:
		// More are outdated than there should be in all: who makes them can wait for the processor.
		return ctx.Err()
	}
	return k.WaitForThrottle(ctx, bytes)
}

// settled is told when a write is durable.
type settled chan error

func (s settled) WriteDone(w *store.Write) { s <- w.Err }

// settle waits until records are read as they were written last: what was noted of one that is still
// on its way would be forgotten.
func (k *Maintainer) settle(ctx context.Context) error {
	done := make(settled, 1)
	k.Engine.Barrier(&store.Write{Callback: done})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// examine removes those candidates whose record does not have the term, once no other replica can
// have an earlier one that has: what is here may be in doubt, and the earlier one still stand.
func (k *Maintainer) examine(ctx context.Context, ready set, part []store.Candidate) error {
	space := k.Topology().Space()
	slices.SortFunc(part, func(a, b store.Candidate) int { return cmp.Compare(a.Hash, b.Hash) })
	var gone []store.Candidate
	for len(part) > 0 {
		b := space.Bucket(part[0].Hash)
		n := 1
		for n < min(len(part), partAtOnce) && space.Bucket(part[n].Hash) == b {
			n++
		}
		some, err := k.untrue(ctx, ready, b, part[:n])
		if err != nil {
			return err
		}
		gone, part = append(gone, some...), part[n:]
	}
	if len(gone) == 0 {
		return nil
	}
	left, err := k.Engine.RemoveTerms(gone)
	if err != nil {
		return fmt.Errorf("remove index entries: %w", err)
	}
	k.entries -= int64(len(gone) - len(left))
	for _, c := range left {
		k.touched.again(c.Hash)
	}
	return nil
}

// untrue are those candidates of a bucket that can go.
func (k *Maintainer) untrue(ctx context.Context, ready set, b unkai.Bucket, part []store.Candidate) (out []store.Candidate, err error) {
	var ranges []store.HashRange
	for _, c := range part {
		if n := len(ranges); n == 0 || ranges[n-1].First != c.Hash {
			ranges = append(ranges, store.HashRange{First: c.Hash, Last: c.Hash})
		}
	}
	has := map[store.Candidate]bool{} // without versions
	stays := map[uint64]bool{}        // hashes
	var there []replica.Tombstone
	var terms []store.Term
	read := len(ranges) * k.SeekCost
	for e, err := range store.ScanRanges(k.Engine, b, ranges) {
		if errors.Is(err, store.ErrCorrupt) {
			for _, c := range part {
				k.touched.again(c.Hash)
			}
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("scan bucket %d: %w", b, err)
		}
		read += len(e.Key) + e.Record.Len()
		terms = ready.terms(terms[:0], e)
		for _, t := range terms {
			has[store.Candidate{Term: t, Hash: e.Hash}] = true
		}
		if len(e.Record.CausalMeta) == 0 && e.Record.Ballot != 0 { // others can always be merged
			there = append(there, replica.Tombstone{Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: e.Record.Ballot, Epoch: e.Record.Epoch})
		}
	}
	part = slices.DeleteFunc(slices.Clone(part), func(c store.Candidate) bool { return has[store.Candidate{Term: c.Term, Hash: c.Hash}] })
	there = slices.DeleteFunc(there, func(g replica.Tombstone) bool {
		return !slices.ContainsFunc(part, func(c store.Candidate) bool { return c.Hash == g.Hash })
	})
	if len(there) > 0 {
		for i, hold := range k.CanPurge(ctx, b, there) {
			if hold.Reason != replica.NotBlocked {
				stays[there[i].Hash] = true
				k.touched.again(there[i].Hash)
			}
		}
	}
	out = slices.DeleteFunc(part, func(c store.Candidate) bool { return stays[c.Hash] })
	return out, k.yield(ctx, read)
}
