package sim

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file implements the due index (package store) of the simulated engine. The simulation sometimes discards the
// index, to model a rollback to a release without one.

// dueState is the durable state of the due index, apart from its entries.
type dueState struct {
	isLost     bool     // Only the backfilled buckets have entries
	backfilled int      // The buckets below this number have been backfilled
	swept      kv.Epoch // No record remains that a flush or mode change up to this epoch has hidden
}

// ScanDue implements store.Engine.
func (e *Engine) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return func(yield func(store.DueEntry, error) bool) {
		var entries []store.DueEntry
		isIndexed := e.HasDueIndex(b)
		err := e.runLocked(func() {
			for key, h := range e.applied.bucket(b).records {
				if isIndexed && h.due >= max(from, store.DueNow) && h.due <= to {
					entries = append(entries, store.DueEntry{Due: h.due, Hash: h.hash, Key: []byte(key)})
				}
			}
		})
		if err != nil {
			yield(store.DueEntry{}, err)
			return
		}
		slices.SortFunc(entries, func(a, b store.DueEntry) int { return cmp.Or(cmp.Compare(a.Due, b.Due), bytes.Compare(a.Key, b.Key)) })
		for _, entry := range entries {
			if !yield(entry, nil) {
				return
			}
		}
	}
}

// runLocked calls f under e.mu, unless the engine has crashed.
func (e *Engine) runLocked(f func()) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.dead {
		f()
	}
	return e.checkAlive()
}

// HasDueIndex implements store.PersistentDueIndex.
func (e *Engine) HasDueIndex(b kv.Bucket) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.applied.due.isLost || int(b) < e.applied.due.backfilled
}

// BackfillDue implements store.PersistentDueIndex.
func (e *Engine) BackfillDue(b kv.Bucket) error {
	return e.runLocked(func() {
		if int(b) == e.applied.due.backfilled {
			e.applied.due.backfilled++
			e.disk.due = e.applied.due
		}
	})
}

// RemoveStaleDue implements store.PersistentDueIndex. A crash undoes it.
func (e *Engine) RemoveStaleDue(b kv.Bucket, entries []store.DueEntry) error {
	return e.runLocked(func() {
		records := e.applied.bucket(b).records
		for _, entry := range entries {
			if h, ok := records[string(entry.Key)]; ok && h.due == entry.Due {
				h.due = store.DueTime(&h.record)
				records[string(entry.Key)] = h
			}
		}
	})
}

// SweptEpoch implements store.PersistentDueIndex.
func (e *Engine) SweptEpoch() kv.Epoch {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.applied.due.swept
}

// SetSweptEpoch implements store.PersistentDueIndex.
func (e *Engine) SetSweptEpoch(epoch kv.Epoch) error {
	return e.runLocked(func() { e.applied.due.swept, e.disk.due.swept = epoch, epoch })
}

// memoryEngine hides the optional interfaces, which internal/store/memory lacks.
type memoryEngine struct{ store.Engine }

// ScanDue implements store.Engine. The index of a memory store is always exact.
func (e memoryEngine) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return store.SortByDue(e.Scan(b), from, to)
}
