package indexes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file is the garbage collector for stale index entries. A collection takes the dirty set, scans all entries,
// and looks up the records of those with a dirty hash or in a dropped bucket. It removes those whose record no
// longer has the term.

const (
	// gcInterval is how often the Maintainer checks for garbage. It collects once the dirty records
	// number an eighth of all entries, and at least minDirty.
	// Each collection scans all entries, so it must find enough garbage to be worth that scan.
	gcInterval = 10 * time.Second
	minDirty   = 100
	// gcChunkSize is the number of suspects checked together. It is large, so that several share a bucket.
	// bucketChunkSize limits those of one bucket.
	gcChunkSize     = 64 << 10
	bucketChunkSize = 1024
	// entriesPerScan is the number of entries read between two waits for the throttle.
	entriesPerScan = 16 << 10
	// dropDelay is the time from the drop of a bucket to the removal of its entries. One collection
	// then covers all the buckets that a job has moved.
	dropDelay = 10 * time.Minute
)

// gcState is the part of the garbage collection state that survives a crash.
type gcState struct {
	// Entries is the number of entries in all indexes, as counted by the last collection.
	Entries int64 `json:"entries,omitempty"`
	// LostSets counts the dirty sets that crashes have lost since the last full collection.
	LostSets int64 `json:"lost_sets,omitempty"`
	// Collected counts the dirty records that were collected since the first of those crashes.
	Collected int64 `json:"collected,omitempty"`
	// Dropped has the buckets that were dropped since the last collection.
	Dropped map[kv.Bucket]bool `json:"dropped,omitempty"`
}

// allSetsLost is the value of LostSets that makes the next collection a full one.
const allSetsLost = 1 << 40

// OnStoreDiscarded records that all buckets were dropped before Open.
func (m *Maintainer) OnStoreDiscarded() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.states) > 0 {
		m.gc.Entries = 0
		m.gc.LostSets = allSetsLost
		m.gcUnsaved = true
	}
}

// BeforeDrop schedules the removal of a bucket's entries. Call it before the bucket is dropped.
func (m *Maintainer) BeforeDrop(b kv.Bucket) {
	m.mu.Lock()
	hasIndexes := len(m.states) > 0
	m.mu.Unlock()
	if !hasIndexes {
		return
	}
	isEmpty := true // Nodes also drop empty buckets, at every start
	m.Engine.Scan(b)(func(store.Entry, error) bool {
		isEmpty = false // An unreadable record may have entries too
		return false
	})
	if isEmpty {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.gc.Dropped == nil {
		m.gc.Dropped = map[kv.Bucket]bool{}
	}
	m.gc.Dropped[b] = true
	m.droppedAt = time.Now()
	m.gcUnsaved = true
}

// Backlog returns the number of records that have lost terms and whose entries await a collection.
func (m *Maintainer) Backlog() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.active) == 0 {
		return 0
	}
	return m.dirty.count.Load() + m.collecting
}

// ScannedRecords returns the number of records that collections have read since startup.
func (m *Maintainer) ScannedRecords() int64 { return m.scanned.Load() }

// maybeCollectGarbage collects garbage if many records are dirty or buckets were dropped.
func (m *Maintainer) maybeCollectGarbage(ctx context.Context) error {
	if len(m.active) == 0 {
		return nil
	}
	m.mu.Lock()
	manyDirty := m.dirty.count.Load() >= max(minDirty, m.gc.Entries/8)
	dropsDue := len(m.gc.Dropped) > 0 && time.Since(m.droppedAt) >= dropDelay
	m.mu.Unlock()
	if manyDirty || dropsDue {
		if err := m.CollectGarbage(ctx); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.gcUnsaved {
		return nil
	}
	return m.saveStateLocked(true /* running */)
}

// CollectGarbage removes the stale index entries of dirty records and dropped buckets.
//
// A crash loses the dirty set, and only a full collection, which reads all records, finds its
// entries. They are few and harmless, so that scan waits until as many records have changed as it
// reads. Each further crash shortens the wait.
func (m *Maintainer) CollectGarbage(ctx context.Context) error {
	if len(m.active) == 0 {
		return nil
	}
	items := m.Engine.Stats().Items
	m.mu.Lock()
	active := m.active
	dirty := m.dirty.takeAll()
	before := m.gc
	start := time.Now()
	before.Dropped = maps.Clone(before.Dropped)
	m.collecting = dirty.count.Load()
	m.mu.Unlock()
	fullScan := before.LostSets > 0 && before.Collected+dirty.count.Load() >= items/before.LostSets
	// The throttle is lifted once the dirty records, including those taken here, outnumber the entries (throttleGC).
	// The entries were counted by the last collection, if any, so the number of items replaces a count that is lower.
	m.maxDirty = max(before.Entries, items, gcChunkSize) - dirty.count.Load()
	m.entries = 0
	space := m.Topology().Space()
	isSuspect := func(hash uint64) bool { return dirty.hasHash(hash) || before.Dropped[space.Bucket(hash)] }
	err := m.waitForWrites(ctx)
	if err == nil && fullScan {
		isSuspect, err = m.findSuspects(ctx, active)
	}
	if err == nil {
		err = m.checkSuspects(ctx, active, isSuspect)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.collecting = 0
	if err != nil {
		m.dirty.addAll(dirty)
		if errors.Is(err, errChanged) {
			return nil
		}
		return err
	}
	m.gc.Entries = m.entries
	m.gcUnsaved = true
	if fullScan {
		m.gc.LostSets, m.gc.Collected = 0, 0
	} else if m.gc.LostSets > 0 {
		m.gc.Collected += dirty.count.Load()
	}
	if start.Sub(m.droppedAt) >= dropDelay { // Otherwise a drop may have been in progress
		m.gc.Dropped = nil
	}
	return nil
}

// checkSuspects counts all entries, and removes the stale ones among those with suspect hashes.
func (m *Maintainer) checkSuspects(ctx context.Context, active indexSet, isSuspect func(hash uint64) bool) error {
	var chunk []store.Candidate
	visit := func(c store.Candidate) {
		m.entries++
		if isSuspect(c.Hash) {
			chunk = append(chunk, c)
		}
	}
	checkFullBatch := func() error {
		if len(chunk) < gcChunkSize {
			return nil
		}
		full := chunk
		chunk = chunk[:0]
		return m.removeStaleEntries(ctx, active, full)
	}
	if err := m.forEachEntry(ctx, active, visit, checkFullBatch); err != nil {
		return err
	}
	return m.removeStaleEntries(ctx, active, chunk)
}

// forEachEntry visits all index entries. After every entriesPerScan entries it releases the store's
// iterator, waits for the throttle, and calls between unless that is nil.
func (m *Maintainer) forEachEntry(
	ctx context.Context, active indexSet, visit func(store.Candidate), between func() error,
) error {
	for _, x := range active {
		first, last := store.TermBounds(x.number)
		from := store.Candidate{Term: first}
		for hasMore := true; hasMore; {
			n := 0
			for c, err := range m.Candidates(from, last) {
				if err != nil {
					return fmt.Errorf("read an index: %w", err)
				}
				visit(c)
				n++
				if n == entriesPerScan {
					from = c.Next()
					break
				}
			}
			hasMore = n == entriesPerScan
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

// waitForWrites waits until scans see all earlier writes. Otherwise a collection could clear the
// dirty bit of a write in flight and still read the old record.
func (m *Maintainer) waitForWrites(ctx context.Context) error {
	done := make(store.Result, 1)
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
func (m *Maintainer) removeStaleEntries(ctx context.Context, active indexSet, chunk []store.Candidate) error {
	space := m.Topology().Space()
	slices.SortFunc(chunk, func(a, b store.Candidate) int { return cmp.Compare(a.Hash, b.Hash) })
	var stale []store.Candidate
	for len(chunk) > 0 {
		b := space.Bucket(chunk[0].Hash)
		n := 1
		for n < min(len(chunk), bucketChunkSize) && space.Bucket(chunk[n].Hash) == b {
			n++
		}
		found, err := m.findStaleEntries(ctx, active, b, chunk[:n])
		if err != nil {
			return err
		}
		stale = append(stale, found...)
		chunk = chunk[n:]
	}
	if len(stale) == 0 {
		return nil
	}
	// A concurrent write may have restored a term. RemoveTerms keeps and returns the entries that may have been
	// written since the scan, and the next collection checks them again.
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

// findStaleEntries returns the entries in chunk that are safe to remove. They must all be in bucket b, sorted by hash.
func (m *Maintainer) findStaleEntries(
	ctx context.Context, active indexSet, b kv.Bucket, chunk []store.Candidate,
) (out []store.Candidate, err error) {
	var ranges []store.HashRange
	for _, c := range chunk {
		if n := len(ranges); n == 0 || ranges[n-1].First != c.Hash {
			ranges = append(ranges, store.HashRange{First: c.Hash, Last: c.Hash})
		}
	}
	live := map[store.Candidate]bool{} // Entries that match a record, without their versions
	blocked := map[uint64]bool{}       // By hash
	var records []sweep.Tombstone      // Includes live records; CanPurge checks the replicas for older versions
	var terms []store.Term
	read := len(ranges) * m.SeekCost
	for e, err := range m.Engine.ScanRanges(b, ranges) {
		if errors.Is(err, store.ErrCorrupt) { // Its terms are unknown, so leave the chunk to a later collection
			for _, c := range chunk {
				m.dirty.setBit(c.Hash)
			}
			return nil, nil
		}
		if err != nil {
			return nil, fmt.Errorf("scan bucket %d: %w", b, err)
		}
		m.scanned.Add(1)
		read += len(e.Key) + e.Record.Len()
		terms = active.appendTerms(terms[:0], e)
		for _, t := range terms {
			live[store.Candidate{Term: t, Hash: e.Hash}] = true
		}
		// Always-writable records merge, so they need no check. A record with ballot 0 holds only a promise.
		if len(e.Record.CausalMeta) == 0 && e.Record.Ballot != 0 {
			records = append(records, sweep.Tombstone{
				Hash:   e.Hash,
				Key:    slices.Clone(e.Key),
				Ballot: e.Record.Ballot,
				Epoch:  e.Record.Epoch,
			})
		}
	}
	// Of the entries that match no record, keep those for which another replica may hold an older
	// record.
	chunk = slices.DeleteFunc(slices.Clone(chunk), func(c store.Candidate) bool {
		return live[store.Candidate{Term: c.Term, Hash: c.Hash}]
	})
	records = slices.DeleteFunc(records, func(g sweep.Tombstone) bool {
		return !slices.ContainsFunc(chunk, func(c store.Candidate) bool { return c.Hash == g.Hash })
	})
	if len(records) > 0 {
		for i, blocker := range m.CanPurge(ctx, b, records) {
			// BlockedByLaterRecord also means that no replica has an older record.
			if blocker.Reason != sweep.NotBlocked && blocker.Reason != sweep.BlockedByLaterRecord {
				blocked[records[i].Hash] = true
				m.dirty.setBit(records[i].Hash)
			}
		}
	}
	out = slices.DeleteFunc(chunk, func(c store.Candidate) bool { return blocked[c.Hash] })
	return out, m.throttleGC(ctx, read)
}
