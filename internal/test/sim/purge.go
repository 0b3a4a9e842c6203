package sim

import (
	"cmp"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// PurgeAll implements store.Engine. It sleeps by key hash, so that concurrent calls run in a deterministic order.
func (e *Engine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	if len(requests) == 0 {
		return
	}
	time.Sleep(1 + time.Duration(requests[0].Hash%(1<<14)))
	done := make(writeSignal, 1)
	w := &store.Write{Callback: done}
	waiter, applied := newWriteWaiter(w, nil, 0, 0), 0
	err := e.runLocked(func() {
		for i := range requests {
			requests[i].Err = e.applyPurge(b, &requests[i], requests[i].Digest != 0, waiter)
		}
		applied = waiter.remaining
	})
	if applied > 0 {
		<-done
		err = w.Err
	}
	for i := range requests {
		requests[i].Err = cmp.Or(requests[i].Err, err)
	}
}

// applyPurge removes a record if it matches r. e.mu must be held.
// isCausal selects the record of an always-writable key, whose Promise field holds a digest. The purge of another
// intact record raises the bucket's minimum ballot to its promise, so that the promise outlives the record.
func (e *Engine) applyPurge(b kv.Bucket, r *store.PurgeRequest, isCausal bool, waiter *writeWaiter) error {
	key, minBallot := string(r.Key), kv.Ballot(0)
	h, ok := e.applied.bucket(b).records[key]
	switch {
	case h.corrupt != nil && r.Ballot == 0 && !isCausal: // Ballot 0 removes a corrupt record
	case h.corrupt != nil:
		return h.corruptionError(key)
	case !ok || h.record.Ballot != r.Ballot || isCausal != (len(h.record.CausalMeta) > 0) || isCausal && h.record.Promise != r.Digest:
		return store.ErrConflict
	case !isCausal:
		minBallot = max(e.applied.bucket(b).minBallot, h.record.Promise)
	}
	waiter.remaining++
	e.applyChange(change{bucket: b, key: key, waiter: waiter, do: func(d *Disk) {
		k := d.bucket(b)
		delete(k.records, key)
		k.minBallot = max(k.minBallot, minBallot)
	}})
	return nil
}
