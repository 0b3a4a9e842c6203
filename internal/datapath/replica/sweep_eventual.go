package replica

import (
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/store"
)

// classifyEventual decides what the sweep does with the record of an always-writable key.
// Tombstones below the bucket's watermark need no confirmation from other replicas.
func (w *sweepPass) classifyEventual(e *store.Entry) {
	stored, err := DecodeCausal(&e.Record)
	if err != nil {
		return // Never purge a corrupt record
	}
	r, expired := w.Replica, false
	for i := range stored.Versions {
		switch expiry := stored.Versions[i].Item.Expiry; {
		case expiry == 0:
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
	remaining, changed := stored.Purge(r.engine.Watermark(w.bucket), w.top.FlushEpoch)
	switch {
	case len(remaining.Versions) == 0:
		w.garbage = append(w.garbage, eventualTombstone(e))
	case changed:
		if !r.trimRecord(w.bucket, e.Hash, slices.Clone(e.Key), w.top.FlushEpoch) {
			w.incomplete = true
		}
	}
	if n := countAwaitingWatermark(remaining.WithWatermark(r.engine.Watermark(w.bucket))); n > 0 {
		w.pendingTombstones, w.maxCounter = w.pendingTombstones+n, max(w.maxCounter, remaining.MaxDot().Counter())
		w.revisitAt(store.DueNow)
	}
}

func eventualTombstone(e *store.Entry) Tombstone {
	return Tombstone{Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: e.Record.Ballot, digest: e.Record.Promise}
}

// countAwaitingWatermark counts the tombstones and retry entries of a record.
func countAwaitingWatermark(r causal.Record) int64 {
	n := int64(len(r.Seen.Retries))
	for i := range r.Versions {
		if r.Versions[i].Tombstone {
			n++
		}
	}
	return n
}

// trimRecord removes the flushed parts of a record and those that the watermark makes obsolete. It
// reports whether the change was applied.
func (r *Local) trimRecord(b unkai.Bucket, hash uint64, key []byte, flushEpoch unkai.Epoch) bool {
	c := &Call{Bucket: b, Hash: hash, Key: key, Epoch: r.topology().Route(b).Epoch, Done: ignoreDone{}}
	c.Causal = &CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
		remaining, changed := stored.Purge(r.engine.Watermark(b), flushEpoch)
		return remaining, changed && len(remaining.Versions) > 0
	}}
	// A node that is not a replica drops the whole bucket.
	return !r.Update(c) || c.Status == OK || !r.isMember(r.topology().Route(b))
}

type ignoreDone struct{}

func (ignoreDone) OnCallDone(*Call) {}

// PendingTombstones returns the number of deleted or expired always-writable items that were
// waiting for a watermark at the bucket's last sweep.
func (r *Local) PendingTombstones(b unkai.Bucket) int64 { return r.pendingTombstones[b].Load() }

// MaxTombstoneCounter returns the highest counter among the pending tombstones. It can be hours
// ahead of the clock, because a restarted node skips all counters that it may have used.
func (r *Local) MaxTombstoneCounter(b unkai.Bucket) uint64 { return r.maxTombstoneCounter[b].Load() }
