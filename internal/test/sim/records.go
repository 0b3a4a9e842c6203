package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/patch"
	"unkai/internal/store"
)

// This file holds the reads and writes of Engine, the simulated store. A write's writeWaiter completes it once it is
// durable (journal.go). A reorderable write may become durable after later ones.

func (e *Engine) checkAlive() error {
	if e.dead {
		return fmt.Errorf("simulated disk: %w", store.ErrFailed)
	}
	return nil
}

// bucketKey is a map key that is unique across buckets.
type bucketKey struct {
	bucket kv.Bucket
	key    string
}

// Get implements store.Engine.
func (e *Engine) Get(b kv.Bucket, _ uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f, err := e.lookUpRecord(b, key, false /* head */)
	if err != nil {
		return f, dst, err
	}
	start := len(dst)
	dst = append(append(dst, f.Record.Item.Value...), f.Record.CausalMeta...)
	f.Record.Item.Value = dst[start : start+f.ValueLen : start+f.ValueLen]
	if f.CausalMetaLen > 0 {
		f.Record.CausalMeta = dst[start+f.ValueLen : len(dst) : len(dst)]
	}
	if a != store.NoAccess && f.Record.Ballot != 0 {
		e.access[bucketKey{b, string(key)}] = accessInfo{true, uint32(a)}
	}
	return f, dst, nil
}

// Head implements store.Engine.
func (e *Engine) Head(b kv.Bucket, _ uint64, key []byte) (store.ReadResult, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f, err := e.lookUpRecord(b, key, true /* head */)
	f.Record.Item.Value, f.Record.CausalMeta = nil, nil
	return f, err
}

// lookUpRecord returns a record that aliases the stored value and causal metadata. With head, it
// ignores corruption of the value alone. e.mu must be held.
func (e *Engine) lookUpRecord(b kv.Bucket, key []byte, head bool) (store.ReadResult, error) {
	if err := e.checkAlive(); err != nil {
		return store.ReadResult{}, err
	}
	k, ok := e.applied.bucket(b).records[string(key)]
	if !ok {
		return store.ReadResult{}, nil
	}
	if k.corrupt != nil && (!head || !k.valueOnly) {
		e.stats.Corrupt++
		return store.ReadResult{}, k.corruptionError(string(key))
	}
	m, unsynced := e.access[bucketKey{b, string(key)}], e.unsynced[bucketKey{b, string(key)}] > 0
	return store.ReadResult{
		Record: k.record, ValueLen: len(k.record.Item.Value), CausalMetaLen: len(k.record.CausalMeta), Unsynced: unsynced, Fetched: m.fetched, LastAccess: m.accessed,
	}, nil
}

// Write implements store.Engine.
func (e *Engine) Write(w *store.Write) {
	e.mu.Lock()
	if err := e.applyWrite(w); err != nil {
		e.mu.Unlock()
		completeWrite(w, err)
		return
	}
	e.mu.Unlock()
}

func (e *Engine) applyWrite(w *store.Write) error {
	if err := e.checkAlive(); err != nil {
		return err
	}
	if err := w.Validate(); err != nil {
		return err
	}
	key, b := string(w.Key), w.Bucket
	prev := e.applied.bucket(b).records[key]
	switch old := &prev.record; {
	case w.ReplaceCorrupt && prev.corrupt == nil:
		return store.ErrConflict
	case w.ReplaceCorrupt:
	case prev.corrupt != nil && !prev.valueOnly:
		return prev.corruptionError(key)
	case old.Ballot != w.ExpectedBallot || old.Promise != w.ExpectedPromise:
		return store.ErrConflict
	}
	next := w.Record
	if w.KeepValue {
		if !w.CanKeepValueOf(prev.record.Kind(), len(prev.record.CausalMeta) > 0) {
			return store.ErrNoValueToKeep
		}
		if prev.corrupt != nil {
			return prev.corruptionError(key)
		}
		next.Item.Value = prev.record.Item.Value
	}
	if len(w.Patch) > 0 { // As the disk engine does, so that clients notice a wrong patch
		var err error
		next.Item.Value, err = patch.Apply(nil, prev.record.Item.Value, w.Patch)
		if err != nil {
			next.Item.Value = []byte(err.Error())
		}
	}
	if e.full && !w.UseReserve && needsMoreSpace(&prev.record, &next) {
		return fmt.Errorf("simulated disk: %w", store.ErrFull)
	}
	e.putRecord(b, w.Hash, key, next, accessInfo{w.Fetched, w.LastAccess}, newWriteWaiter(w, w.Key, w.Record.Promise, 1 /* changes */), false /* reorderable */)
	return nil
}

// putRecord replaces the record of key. e.mu must be held.
func (e *Engine) putRecord(b kv.Bucket, hash uint64, key string, r store.Record, m accessInfo, waiter *writeWaiter, reorderable bool) {
	h := storedRecord{hash: hash, record: r}
	h.record.Item.Value, h.record.CausalMeta = bytes.Clone(r.Item.Value), bytes.Clone(r.CausalMeta)
	if m.accessed == 0 {
		m.accessed = uint32(time.Now().Unix())
	}
	e.access[bucketKey{b, key}] = m
	e.stats.Writes++
	prev, exists := e.applied.bucket(b).records[key]
	// The due index lists keys by the time at which the sweeper must next visit them.
	h.due = store.DueTime(&r)
	if prev.due >= store.MinExpiry && prev.due < h.due { // A longer TTL leaves the entry in place
		h.due = prev.due
	}
	if exists && e.indexer != nil {
		e.indexer.OnOutdated(hash, []byte(key))
	}
	// newTermEntries omits the secondary index entries that prev.record already has. Clearing a corrupt or
	// unsynced record makes this write add all its entries.
	if prev.corrupt != nil || e.unsynced[bucketKey{b, key}] > 0 {
		prev.record = store.Record{}
	}
	termEntries := e.newTermEntries(store.Entry{Hash: hash, Key: []byte(key), Record: h.record}, prev.record)
	e.applyChange(change{bucket: b, key: key, do: func(d *Disk) {
		d.bucket(b).records[key] = h
		d.addTerms(termEntries)
	}, waiter: waiter, reorderable: reorderable})
}

func needsMoreSpace(old, next *store.Record) bool {
	switch next.Kind() {
	case store.KindItem:
		return old.Kind() != store.KindItem || next.Len() > old.Len()
	case store.KindPromise:
		return old.Kind() == store.KindNone
	default:
		return false
	}
}

// Scan implements store.Engine.
func (e *Engine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		s, err := e.Snapshot(b)
		if err != nil {
			yield(store.Entry{}, err)
			return
		}
		s.All()(yield)
	}
}

// ScanRanges implements store.Engine. Unlike a full scan, it misses the corrupt records outside
// the ranges.
func (e *Engine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	var matches snapshot
	for entry, err := range e.Scan(b) {
		contains := func(r store.HashRange) bool { return r.First <= entry.Hash && entry.Hash <= r.Last }
		if errors.Is(err, store.ErrFailed) || slices.ContainsFunc(ranges, contains) {
			matches = append(matches, scanResult{entry, err})
		}
	}
	slices.SortStableFunc(matches, func(a, b scanResult) int { return cmp.Compare(a.Hash, b.Hash) })
	return matches.All()
}

// ScanHeads implements store.Engine.
func (e *Engine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// PeekHeads implements store.Engine.
func (e *Engine) PeekHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// Prefetch implements store.Engine.
func (e *Engine) Prefetch([]store.Location) {}

// IsDeviceBound implements store.Engine.
func (e *Engine) IsDeviceBound() bool { return false }

type snapshot []scanResult

type scanResult struct {
	store.Entry
	err error
}

// Snapshot implements store.Engine.
func (e *Engine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err := e.checkAlive(); err != nil {
		return nil, err
	}
	records := e.applied.bucket(b).records
	s := make(snapshot, 0, len(records))
	for _, key := range slices.Sorted(maps.Keys(records)) {
		h := records[key]
		if h.corrupt != nil {
			s = append(s, scanResult{store.Entry{Hash: h.hash, Key: []byte(key)}, h.corruptionError(key)})
			continue
		}
		s = append(s, scanResult{store.Entry{Hash: h.hash, Key: []byte(key), Record: h.record}, nil})
	}
	return s, nil
}

// All implements store.Snapshot.
func (s snapshot) All() iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for _, e := range s {
			if !yield(e.Entry, e.err) {
				return
			}
		}
	}
}

// Close implements store.Snapshot.
func (s snapshot) Close() error { return nil }
