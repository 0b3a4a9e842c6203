package replica

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// CausalArgs is what a call has beside its key when that is always writable. Such keys have no
// promises: whatever two nodes know of one can be merged; see docs/decisions/always-writable-keys.md.
type CausalArgs struct {
	// Record is what the caller brings to a Merge, and what stands after an Update. It may
	// alias the call's Buf.
	Record store.Record
	// Reason a Merge comes to be, and the watermark that this replica had when it was found to
	// lack what a Repair brings; a Fetch tells it.
	Reason    MergeReason
	Watermark unkai.Watermark
	// Relaxed says that nobody waits for a Merge: enough others hold what it brings.
	Relaxed bool

	// Mutate says what shall stand, given what is held; false: that may stay. It runs under the
	// key's lock and must not block. Nil: the two are merged.
	Mutate func(held causal.Record) (causal.Record, bool)
	// ReplaceCorrupt: what is damaged here may be replaced; the others have told what they know.
	// Damaged is that it was.
	ReplaceCorrupt, WasCorrupt bool

	tail []byte
}

// MergeReason a record comes to be brought.
type MergeReason uint8

// The ways.
const (
	MergeWrite   MergeReason = iota // its node has just changed it
	MergeHandoff                    // its node kept it for the replicas
	MergeRepair                     // its node is a replica, and this one was found to lack it
)

// EncodeCausal is the record of an always writable key as engines have it. Its value and its tail
// may alias the buffer that is returned.
func EncodeCausal(r *causal.Record, buf []byte) (store.Record, []byte) {
	if len(r.Versions) == 0 {
		return store.Record{}, buf
	}
	h := r.Head()
	start := len(buf)
	buf = r.AppendCausalMeta(buf, &h)
	return store.Record{
		Ballot: h.Ballot, Promise: unkai.Ballot(h.Digest), Epoch: h.Epoch, Tombstone: h.Tombstone,
		Item: h.Item, CausalMeta: buf[start:len(buf):len(buf)],
	}, buf
}

// DecodeCausal is what such a record says; nothing if it is that of a strong key, which is left
// over from when the key was one.
func DecodeCausal(r *store.Record) (causal.Record, error) {
	if len(r.CausalMeta) == 0 {
		return causal.Record{}, nil
	}
	known, err := causal.Decode(causal.Head{
		Ballot: r.Ballot, Digest: uint64(r.Promise), Epoch: r.Epoch, Tombstone: r.Tombstone, Item: r.Item,
	}, r.CausalMeta)
	if err != nil {
		return known, fmt.Errorf("%w: %w", store.ErrCorrupt, err)
	}
	return known, nil
}

// Update changes what this replica holds of an always writable key, as c.Known.Make says.
// It reports whether the answer is there already; otherwise c.Answered hears of it. When it
// returns the change has been applied, unless the answer says otherwise, and key and value
// have been copied.
func (r *Local) Update(c *Call) bool { return r.retry(c, (*Local).update) }

func (r *Local) update(c *Call) bool {
	l := r.lockOf(c)
	if !r.admitChange(c, topology.Eventual, c.Causal.Mutate == nil && c.Causal.Reason != MergeWrite) {
		l.Unlock()
		return true
	}
	k := c.Causal
	f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, c.Access)
	held := causal.Record{}
	if err == nil {
		held, err = DecodeCausal(&f.Record)
	}
	anew := err != nil && k.ReplaceCorrupt && errors.Is(err, store.ErrCorrupt)
	if k.WasCorrupt = anew; anew {
		f, held = store.ReadResult{}, causal.Record{}
	} else if err != nil {
		_ = r.mayReplace(c, err)
		l.Unlock()
		r.counters.failed.Add(1)
		return c.fail(Failed, fmt.Errorf("update: %w", err))
	}
	c.Found, c.Buf = f, buf
	next, changed := held, false
	if k.Mutate != nil {
		next, changed = k.Mutate(held)
	} else if next, changed, err = r.merge(c, held); err != nil {
		l.Unlock()
		return c.fail(Rejected, err)
	}
	if !changed && (!anew || len(next.Versions) == 0) {
		k.Record = f.Record
		l.Unlock()
		if !f.Unsynced {
			c.Status = OK
			return true
		}
		c.stage.Store(stageStarted)
		c.write = store.Write{Callback: (*acceptance)(c)}
		r.engine.Barrier(&c.write)
		return c.told()
	}
	k.Record, k.tail = EncodeCausal(&next, k.tail[:0])
	if r.hints {
		if r.engine.Stats().Bytes > r.limit {
			l.Unlock()
			return c.fail(Failed, fmt.Errorf("store hints: %w", store.ErrFull))
		}
		r.filled[c.Bucket].Store(true)
	}
	return r.write(c, l, &f, k.Record, c.Fetched, c.Accessed, anew)
}

// Merge takes over what another node knows of an always writable key. It is answered like an
// Update; Refused if that comes too late.
func (r *Local) Merge(c *Call) bool {
	c.Causal.Mutate = nil
	return r.Update(c)
}

// errLate: others have forgotten deletes that came after what is brought.
var errLate = errors.New("the write arrived too late: a later delete may already have been purged")

// merge is what held and the brought record say together.
func (r *Local) merge(c *Call, held causal.Record) (causal.Record, bool, error) {
	brought, err := DecodeCausal(&c.Causal.Record)
	if err != nil {
		return held, false, err
	}
	mark := r.engine.Watermark(c.Bucket)
	switch c.Causal.Reason {
	case MergeWrite:
		if !brought.IsNewerThan(r.PromisedWatermark(c.Bucket)) {
			return held, false, errLate
		}
		held = held.WithWatermark(mark) // what is old of it may have been deleted
	case MergeHandoff:
		held = held.WithWatermark(mark)
	case MergeRepair:
		if mark != c.Causal.Watermark {
			return held, false, errLate
		}
	}
	next := causal.Merge(held, brought)
	// What others have yet to forget, and this replica has forgotten, need not come back.
	if len(held.Versions) == 0 {
		if left, _ := next.Purge(mark, r.topology().FlushEpoch); len(left.Versions) == 0 {
			return held, false, nil
		}
	}
	return next, next.Digest() != held.Digest(), nil
}

// Fetch is a Read of all that this replica knows of an always writable key, its siblings
// too. What it answers is durable.
func (r *Local) Fetch(c *Call) bool {
	if c.Causal == nil {
		c.Causal = new(CausalArgs)
	}
	c.Causal.Watermark = r.engine.Watermark(c.Bucket) // before the record: a purge comes after it
	c.NoValue = false
	return r.Read(c)
}

// PromiseWatermark promises that copies of changes are refused from now on that have nothing above a
// watermark: they come so late that what has replaced them may be forgotten. See
// WaitForInFlight for those that are being merged.
func (r *Local) PromiseWatermark(b unkai.Bucket, w unkai.Watermark) {
	next := uint64(unkai.MakeBallot(w.Counter, w.Seat))
	for {
		old := r.passed[b].Load()
		if old >= next || r.passed[b].CompareAndSwap(old, next) {
			return
		}
	}
}

// PromisedWatermark is the last watermark that was promised for a bucket.
func (r *Local) PromisedWatermark(b unkai.Bucket) unkai.Watermark {
	at := unkai.Ballot(r.passed[b].Load())
	return unkai.Watermark{Counter: at.Counter(), Seat: at.Seat()}
}

// Watermark is that up to which this replica has merged all that there was in a bucket.
func (r *Local) Watermark(b unkai.Bucket) unkai.Watermark { return r.engine.Watermark(b) }

// SetWatermark says that all replicas of a bucket have merged what a watermark covers.
func (r *Local) SetWatermark(b unkai.Bucket, w unkai.Watermark) error {
	if old := r.engine.Watermark(b); w.Max(old) == old {
		return nil
	}
	if err := r.engine.SetWatermark(b, w); err != nil {
		return fmt.Errorf("store the watermark of bucket %d: %w", b, err)
	}
	lower(&r.due[b], 1) // there may be something to forget
	return nil
}

// HasHints reports whether there may be hints for a bucket.
func (r *Local) HasHints(b unkai.Bucket) bool { return r.filled[b].Load() }

// RefreshHasHints notes that there are no hints for a bucket, if that is so.
func (r *Local) RefreshHasHints(b unkai.Bucket) {
	r.filled[b].Store(false) // what is kept from here on says so again
	r.WaitForInFlight()      // what has said so before is there now
	for _, err := range r.engine.Scan(b) {
		if err == nil || !errors.Is(err, store.ErrCorrupt) {
			r.filled[b].Store(true)
			return
		}
	}
}

// EventualEntries passes the records of always writable keys of a bucket, which stay as they are.
func (r *Local) EventualEntries(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range r.engine.Scan(b) {
			if errors.Is(err, store.ErrCorrupt) || err == nil && len(e.Record.CausalMeta) == 0 {
				continue
			}
			e.Key, e.Record.CausalMeta = slices.Clone(e.Key), slices.Clone(e.Record.CausalMeta)
			e.Record.Item.Value = slices.Clone(e.Record.Item.Value)
			if !yield(e, err) {
				return
			}
		}
	}
}

// DeleteHint removes the record of an always writable key, unless it has changed. ErrConflict: it
// has, or is none.
func (r *Local) DeleteHint(b unkai.Bucket, e *store.Entry) error {
	if err := r.engine.PurgeEventual(b, e.Hash, e.Key, e.Record.Ballot, e.Record.Promise); err != nil {
		return fmt.Errorf("delete a hint: %w", err)
	}
	return nil
}
