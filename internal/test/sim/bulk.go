package sim

import (
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// WriteNew implements store.Engine with the weakest behavior allowed: each record becomes
// durable separately, and a crash may keep any subset.
func (e *Engine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	e.mu.Lock()
	waiter := &writeWaiter{w: w, remaining: 1}
	for i := range entries {
		entry := &entries[i]
		if !e.canWriteNew(b, entry) {
			skipped = append(skipped, i)
			continue
		}
		if waiter.remaining == 1 {
			waiter.order = newWriteWaiter(w, entry.Key, entry.Record.Promise, 0).order
		}
		waiter.remaining++
		e.putRecord(b, entry.Hash, string(entry.Key), entry.Record, accessInfo{}, waiter, true)
	}
	waiter.remaining--
	nothingWritten := waiter.remaining == 0
	e.mu.Unlock()
	if nothingWritten {
		completeWrite(w, nil)
	} else {
		e.onBulkWrite()
	}
	return skipped
}

// canWriteNew reports whether WriteNew writes entry instead of skipping it. e.mu must be held.
func (e *Engine) canWriteNew(b kv.Bucket, entry *store.Entry) bool {
	old, known := e.applied.bucket(b).records[string(entry.Key)]
	full := e.full && needsMoreSpace(&old.record, &entry.Record)
	return !known && !full && e.checkAlive() == nil && entry.Record.Validate() == nil && (!e.disk.SkipSome || !e.isOneIn(8, "leave", string(entry.Key), entry.Record.Ballot))
}
