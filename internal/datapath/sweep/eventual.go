package sweep

import (
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/store"
)

// classifyEventual decides what the sweep does with the record of an always-writable key.
// Tombstones below the bucket's watermark need no confirmation from other replicas.
//
// The pass queues a record for
// expiration if one of its versions has expired and this node expires the bucket's items. Otherwise it drops
// the flushed versions and the tombstones below the watermark, and purges the record if nothing remains.
func (w *sweepPass) classifyEventual(e *store.Entry) {
	stored, err := store.DecodeCausal(&e.Record)
	if err != nil {
		return // Never purge a corrupt record
	}
	// A flush can be amended to spare some writes, so dropping its values needs a current topology.
	if !w.confirmFlush(e.Key, &stored) {
		w.incomplete = true
		return
	}
	expired, flush := false, w.top.FlushOf(e.Key)
	for i := range stored.Versions {
		switch expiry := stored.Versions[i].Item.Expiry; {
		case expiry == 0, flush.Hides(&stored.Versions[i]):
		case expiry > w.now:
			w.revisitAt(expiry)
		case w.shouldExpire:
			expired = true
		default:
			w.revisitAt(store.DueNow)
		}
	}
	if expired {
		w.queueExpired(e)
		return
	}
	stored, hadFlushed := stored.RemoveFlushed(flush, w.Schedule.engine.Watermark(w.bucket))
	remaining, changed := stored.Purge(w.Schedule.engine.Watermark(w.bucket), w.top.FlushOf(e.Key))
	switch {
	case len(remaining.Versions) == 0:
		w.garbage = append(w.garbage, eventualTombstone(e))
	case hadFlushed || changed:
		if !w.Replica.TrimRecord(w.bucket, e.Hash, slices.Clone(e.Key), flush) {
			w.incomplete = true
		}
	}
	remaining = remaining.WithWatermark(w.Schedule.engine.Watermark(w.bucket))
	if n := countAwaitingWatermark(remaining); n > 0 {
		w.pendingTombstones += n
		// The last tombstone also waits for the dots that it has replaced, which can be higher than its own.
		w.maxCounter = max(w.maxCounter, remaining.Seen.MaxCounter(), remaining.AwaitedCounter())
		w.revisitAt(store.DueNow)
	}
}

// eventualTombstone identifies a record to purge. An always-writable record stores its digest in Promise.
func eventualTombstone(e *store.Entry) Tombstone {
	rec := &e.Record
	return Tombstone{Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: rec.Ballot, Epoch: rec.Epoch, Digest: rec.Promise}
}

// countAwaitingWatermark counts the tombstones and retry entries (causal.Retry) of a record. Both stay until the
// watermark covers them. A record that waits only to shrink its counter state counts as one.
func countAwaitingWatermark(r causal.Record) int64 {
	n := int64(len(r.Seen.Retries))
	for i := range r.Versions {
		if r.Versions[i].Tombstone {
			n++
		}
	}
	if n == 0 && r.AwaitedCounter() != 0 {
		return 1
	}
	return n
}
