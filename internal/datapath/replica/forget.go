package replica

import (
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/store"
)

// seeKnown decides what is to be done about the record of an always writable key. What is
// below the bucket's watermark need not be asked for.
func (w *sweep) seeKnown(e *store.Entry) {
	held, err := DecodeCausal(&e.Record)
	if err != nil {
		return // unknown is not for us to remove
	}
	r, expired := w.Replica, false
	for i := range held.Versions {
		switch at := held.Versions[i].Item.Expiry; {
		case at == 0:
		case at > w.now:
			w.remember(at)
		case w.mine:
			expired = true
		default:
			w.remember(1)
		}
	}
	if expired {
		w.expired = append(w.expired, slices.Clone(e.Key))
		return
	}
	left, changed := held.Purge(r.engine.Watermark(w.bucket), w.top.FlushEpoch)
	switch {
	case len(left.Versions) == 0:
		w.husks = append(w.husks, goneKnown(e))
	case changed:
		r.trim(w.bucket, e.Hash, slices.Clone(e.Key), w.top.FlushEpoch)
	}
	if n := countAwaiting(left.WithWatermark(r.engine.Watermark(w.bucket))); n > 0 {
		w.empties, w.newest = w.empties+n, max(w.newest, left.MaxDot().Counter())
		w.remember(1)
	}
}

func goneKnown(e *store.Entry) Tombstone {
	return Tombstone{Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: e.Record.Ballot, digest: e.Record.Promise}
}

// countAwaiting counts the tombstones and retries of a record, which wait for a watermark.
func countAwaiting(r causal.Record) int64 {
	n := int64(len(r.Seen.Retries))
	for i := range r.Versions {
		if r.Versions[i].Tombstone {
			n++
		}
	}
	return n
}

// trim leaves out of a record what nobody has to know any more.
func (r *Local) trim(b unkai.Bucket, hash uint64, key []byte, flushed unkai.Epoch) {
	c := &Call{Bucket: b, Hash: hash, Key: key, Epoch: r.topology().Route(b).Epoch, Done: nobody{}}
	c.Causal = &CausalArgs{Mutate: func(held causal.Record) (causal.Record, bool) {
		left, changed := held.Purge(r.engine.Watermark(b), flushed)
		return left, changed && len(left.Versions) > 0
	}}
	r.Update(c) // what fails is tried again by the next sweep
}

// nobody waits for an answer.
type nobody struct{}

// OnCallDone implements Answered.
func (nobody) OnCallDone(*Call) {}

// PendingTombstones is how many deletes and expired items of always writable keys a bucket had when it
// was swept last, which wait for a watermark.
func (r *Local) PendingTombstones(b unkai.Bucket) int64 { return r.empties[b].Load() }

// MaxTombstoneCounter is the highest counter of those records. It may be hours ahead of the clock: a
// node that has started again begins above all that it may have used before.
func (r *Local) MaxTombstoneCounter(b unkai.Bucket) uint64 { return r.newest[b].Load() }
