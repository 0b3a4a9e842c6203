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
	// gcInterval is how often the Maintainer checks for garbage. It collects once the dirty records
	// number an eighth of all entries, and at least minDirty.
	gcInterval = 10 * time.Second
	minDirty   = 100
	// gcBatchSize is the number of suspects checked together. It is large so that several share a
	// bucket. bucketBatchSize limits those of one bucket.
	gcBatchSize     = 64 << 10
	bucketBatchSize = 1024
	// entriesPerScan is the number of entries read between two waits for the throttle.
	entriesPerScan = 16 << 10
	// fullScanDelay is the time from a topology change to a full collection. By then the buckets
	// that moved away should have been dropped. The dirty set does not record their hashes.
	fullScanDelay = 10 * time.Minute
)

// dirtySet is a bitmap of the hashes whose records have lost terms, and so may have stale entries.
// Hashes share bits, so it has false positives.
type dirtySet struct {
	words [1 << 18]atomic.Uint64
	count atomic.Int64 // Records that lost terms
}

func (t *dirtySet) bitOf(hash uint64) (*atomic.Uint64, uint64) {
	return &t.words[hash>>6%uint64(len(t.words))], 1 << (hash % 64)
}

// prefetchHash loads the cache line that markDirty may soon need.
func (t *dirtySet) prefetchHash(hash uint64) {
	word, _ := t.bitOf(hash)
	store.PrefetchLine(unsafe.Pointer(word))
}

func (t *dirtySet) markDirty(hash uint64) {
	t.count.Add(1)
	t.setBit(hash)
}

// setBit includes a hash in the next collection, without counting it toward the threshold.
func (t *dirtySet) setBit(hash uint64) {
	if word, bit := t.bitOf(hash); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// takeAll moves the contents to a new set, and returns that set.
func (t *dirtySet) takeAll() *dirtySet {
	taken := new(dirtySet)
	taken.count.Store(t.count.Swap(0))
	for i := range t.words {
		taken.words[i].Store(t.words[i].Swap(0))
	}
	return taken
}

func (t *dirtySet) hasHash(hash uint64) bool {
	word, bit := t.bitOf(hash)
	return word.Load()&bit != 0
}

// maybeCollectGarbage collects garbage if many records are dirty or a full collection is due.
func (m *Maintainer) maybeCollectGarbage(ctx context.Context) error {
	if m.dirty == nil {
		return nil
	}
	if e := m.Topology().Epoch; e != m.epoch {
		m.epoch, m.fullScanAt = e, time.Now().Add(fullScanDelay)
	}
	switch {
	case !m.fullScanAt.IsZero() && time.Now().After(m.fullScanAt):
		m.dirtyComplete, m.fullScanAt = false, time.Now().Add(fullScanDelay) // Retry then if this collection fails
		err := m.CollectGarbage(ctx)
		if m.dirtyComplete {
			m.fullScanAt = time.Time{}
		}
		return err
	case m.dirty.count.Load() < max(minDirty, m.entries/8):
		return nil
	}
	return m.CollectGarbage(ctx)
}

// CollectGarbage removes stale index entries. The first run compares all entries with the records.
// Later runs check only the keys that have lost terms since.
func (m *Maintainer) CollectGarbage(ctx context.Context) error {
	m.mu.Lock()
	active := m.active
	m.mu.Unlock()
	if len(active) == 0 {
		return nil
	}
	dirty, fullScan := m.dirty.takeAll(), !m.dirtyComplete
	// Items stand in for entries that were not counted yet: the first time, and after many new keys.
	m.maxDirty = max(m.entries, m.Engine.Stats().Items, gcBatchSize) - dirty.count.Load()
	m.dirtyComplete, m.entries = false, 0
	if err := m.waitForWrites(ctx); err != nil {
		return err
	}
	var err error
	isSuspect := dirty.hasHash
	if fullScan {
		isSuspect, err = m.findSuspects(ctx, active)
	}
	if err == nil {
		err = m.checkSuspects(ctx, active, isSuspect)
	}
	if m.dirtyComplete = err == nil; errors.Is(err, errChanged) {
		return nil
	}
	return err
}

// checkSuspects counts all entries, and removes the stale ones among those with suspect hashes.
func (m *Maintainer) checkSuspects(ctx context.Context, active indexSet, isSuspect func(hash uint64) bool) error {
	var batch []store.Candidate
	err := m.forEachEntry(ctx, active, func(c store.Candidate) {
		if m.entries++; isSuspect(c.Hash) {
			batch = append(batch, c)
		}
	}, func() error {
		if len(batch) < gcBatchSize {
			return nil
		}
		full := batch
		batch = batch[:0]
		return m.removeStaleEntries(ctx, active, full)
	})
	if err != nil {
		return err
	}
	return m.removeStaleEntries(ctx, active, batch)
}

// forEachEntry visits all index entries. After every entriesPerScan entries it releases the store's
// iterator, waits for the throttle, and calls between unless that is nil.
func (m *Maintainer) forEachEntry(ctx context.Context, active indexSet, visit func(store.Candidate), between func() error) error {
	for _, x := range active {
		first, last := store.TermBounds(x.number)
		for from, n := (store.Candidate{Term: first}), entriesPerScan; n == entriesPerScan; {
			n = 0
			for c, err := range m.Candidates(from, last) {
				if err != nil {
					return fmt.Errorf("read an index: %w", err)
				}
				visit(c)
				if n++; n == entriesPerScan {
					from = c.Next()
					break
				}
			}
			err := m.throttleGC(ctx, n*len(store.TermEntry{}))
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

// errChanged aborts a collection, so that a change to the indexes does not wait for it.
var errChanged = errors.New("the indexes have changed")

// throttleGC waits for the throttle after a read of this many bytes. It returns errChanged if the
// collection should stop.
func (m *Maintainer) throttleGC(ctx context.Context, bytes int) error {
	switch _, _, changed := m.diffIndexes(); {
	case changed || m.corrupt.Load():
		return errChanged
	case m.dirty.count.Load() > m.maxDirty:
		// Stale entries outnumber the live ones. Run at full speed, even though that takes CPU time
		// from the writers.
		return ctx.Err()
	}
	return m.WaitForThrottle(ctx, bytes)
}

// barrierResult receives the result of a write barrier.
type barrierResult chan error

func (s barrierResult) WriteDone(w *store.Write) { s <- w.Err }

// waitForWrites waits until scans see all earlier writes. Otherwise a collection could clear the
// dirty bit of a write in flight and still read the old record.
func (m *Maintainer) waitForWrites(ctx context.Context) error {
	done := make(barrierResult, 1)
	m.Engine.Barrier(&store.Write{Callback: done})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// removeStaleEntries removes the entries whose record no longer has the term. It keeps an entry
// while another replica may hold an older record, because the local record may be in doubt and the
// older one still chosen.
func (m *Maintainer) removeStaleEntries(ctx context.Context, active indexSet, batch []store.Candidate) error {
	space := m.Topology().Space()
	slices.SortFunc(batch, func(a, b store.Candidate) int { return cmp.Compare(a.Hash, b.Hash) })
	var stale []store.Candidate
	for len(batch) > 0 {
		b := space.Bucket(batch[0].Hash)
		n := 1
		for n < min(len(batch), bucketBatchSize) && space.Bucket(batch[n].Hash) == b {
			n++
		}
		found, err := m.findStaleEntries(ctx, active, b, batch[:n])
		if err != nil {
			return err
		}
		stale, batch = append(stale, found...), batch[n:]
	}
	if len(stale) == 0 {
		return nil
	}
	retained, err := m.Engine.RemoveTerms(stale)
	if err != nil {
		return fmt.Errorf("remove index entries: %w", err)
	}
	m.entries -= int64(len(stale) - len(retained))
	for _, c := range retained {
		m.dirty.setBit(c.Hash)
	}
	return nil
}

// findStaleEntries returns the entries in batch that are safe to remove. They must all be in bucket
// b, sorted by hash.
func (m *Maintainer) findStaleEntries(ctx context.Context, active indexSet, b unkai.Bucket, batch []store.Candidate) (out []store.Candidate, err error) {
	var ranges []store.HashRange
	for _, c := range batch {
		if n := len(ranges); n == 0 || ranges[n-1].First != c.Hash {
			ranges = append(ranges, store.HashRange{First: c.Hash, Last: c.Hash})
		}
	}
	live := map[store.Candidate]bool{} // Entries that match a record, without their versions
	blocked := map[uint64]bool{}       // By hash
	var records []replica.Tombstone
	var terms []store.Term
	read := len(ranges) * m.SeekCost
	for e, err := range store.ScanRanges(m.Engine, b, ranges) {
		if errors.Is(err, store.ErrCorrupt) {
			for _, c := range batch {
				m.dirty.setBit(c.Hash)
			}
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("scan bucket %d: %w", b, err)
		}
		read += len(e.Key) + e.Record.Len()
		terms = active.appendTerms(terms[:0], e)
		for _, t := range terms {
			live[store.Candidate{Term: t, Hash: e.Hash}] = true
		}
		if len(e.Record.CausalMeta) == 0 && e.Record.Ballot != 0 { // Always-writable records merge, so they need no check
			records = append(records, replica.Tombstone{Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: e.Record.Ballot, Epoch: e.Record.Epoch})
		}
	}
	// Of the entries that match no record, keep those for which another replica may hold an older
	// record.
	batch = slices.DeleteFunc(slices.Clone(batch), func(c store.Candidate) bool { return live[store.Candidate{Term: c.Term, Hash: c.Hash}] })
	records = slices.DeleteFunc(records, func(g replica.Tombstone) bool {
		return !slices.ContainsFunc(batch, func(c store.Candidate) bool { return c.Hash == g.Hash })
	})
	if len(records) > 0 {
		for i, blocker := range m.CanPurge(ctx, b, records) {
			if blocker.Reason != replica.NotBlocked {
				blocked[records[i].Hash] = true
				m.dirty.setBit(records[i].Hash)
			}
		}
	}
	out = slices.DeleteFunc(batch, func(c store.Candidate) bool { return blocked[c.Hash] })
	return out, m.throttleGC(ctx, read)
}
