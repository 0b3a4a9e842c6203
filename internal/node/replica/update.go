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

// Known is what a call has beside its key when that is always writable. Such keys have no
// promises: whatever two nodes know of one can be merged; see docs/decisions/always-writable-keys.md.
type Known struct {
	// Record is what the caller brings to a Merge, and what stands after an Update. It may
	// alias the call's Buf.
	Record store.Record
	// How a Merge comes to be, and the watermark that this replica had when it was found to
	// lack what a Repair brings; a Fetch tells it.
	How       How
	Watermark unkai.Watermark
	// Relaxed says that nobody waits for a Merge: enough others hold what it brings.
	Relaxed bool

	// Make says what shall stand, given what is held; false: that may stay. It runs under the
	// key's lock and must not block. Nil: the two are merged.
	Make func(held causal.Record) (causal.Record, bool)
	// Anew: what is damaged here may be replaced; the others have told what they know.
	// Damaged is that it was.
	Anew, Damaged bool

	tail []byte
}

// How a record comes to be brought.
type How uint8

// The ways.
const (
	Copied     How = iota // its node has just changed it
	HandedOver            // its node kept it for the replicas
	Repaired              // its node is a replica, and this one was found to lack it
)

// Knows is the record of an always writable key as engines have it. Its value and its tail
// may alias the buffer that is returned.
func Knows(r *causal.Record, buf []byte) (store.Record, []byte) {
	if len(r.Versions) == 0 {
		return store.Record{}, buf
	}
	h := r.Head()
	start := len(buf)
	buf = r.AppendTail(buf, &h)
	return store.Record{
		Ballot: h.Ballot, Promise: unkai.Ballot(h.Digest), Epoch: h.Epoch, Tombstone: h.Tombstone,
		Item: h.Item, Tail: buf[start:len(buf):len(buf)],
	}, buf
}

// Causal is what such a record says; nothing if it is that of a strong key, which is left
// over from when the key was one.
func Causal(r *store.Record) (causal.Record, error) {
	if len(r.Tail) == 0 {
		return causal.Record{}, nil
	}
	known, err := causal.Decode(causal.Head{
		Ballot: r.Ballot, Digest: uint64(r.Promise), Epoch: r.Epoch, Tombstone: r.Tombstone, Item: r.Item,
	}, r.Tail)
	if err != nil {
		return known, fmt.Errorf("%w: %w", store.ErrDamaged, err)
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
	if !r.admitChange(c, topology.AlwaysWritable, c.Known.Make == nil && c.Known.How != Copied) {
		l.Unlock()
		return true
	}
	k := c.Known
	f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, c.Access)
	held := causal.Record{}
	if err == nil {
		held, err = Causal(&f.Record)
	}
	anew := err != nil && k.Anew && errors.Is(err, store.ErrDamaged)
	if k.Damaged = anew; anew {
		f, held = store.Found{}, causal.Record{}
	} else if err != nil {
		_ = r.mayReplace(c, err)
		l.Unlock()
		r.counters.failed.Add(1)
		return c.fail(Failed, fmt.Errorf("update: %w", err))
	}
	c.Found, c.Buf = f, buf
	next, changed := held, false
	if k.Make != nil {
		next, changed = k.Make(held)
	} else if next, changed, err = r.merge(c, held); err != nil {
		l.Unlock()
		return c.fail(Refused, err)
	}
	if !changed && (!anew || len(next.Versions) == 0) {
		k.Record = f.Record
		l.Unlock()
		if !f.Unsynced {
			c.Status = OK
			return true
		}
		c.stage.Store(stageStarted)
		c.write = store.Write{Done: (*acceptance)(c)}
		r.engine.Barrier(&c.write)
		return c.told()
	}
	k.Record, k.tail = Knows(&next, k.tail[:0])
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
	c.Known.Make = nil
	return r.Update(c)
}

// errLate: others have forgotten deletes that came after what is brought.
var errLate = errors.New("the write arrived too late: a later delete may already have been purged")

// merge is what held and the brought record say together.
func (r *Local) merge(c *Call, held causal.Record) (causal.Record, bool, error) {
	brought, err := Causal(&c.Known.Record)
	if err != nil {
		return held, false, err
	}
	mark := r.engine.Watermark(c.Bucket)
	switch c.Known.How {
	case Copied:
		if !brought.NewerThan(r.Passed(c.Bucket)) {
			return held, false, errLate
		}
		held = held.Above(mark) // what is old of it may have been deleted
	case HandedOver:
		held = held.Above(mark)
	case Repaired:
		if mark != c.Known.Watermark {
			return held, false, errLate
		}
	}
	next := causal.Merge(held, brought)
	// What others have yet to forget, and this replica has forgotten, need not come back.
	if len(held.Versions) == 0 {
		if left, _ := next.Forget(mark, r.topology().Flushed); len(left.Versions) == 0 {
			return held, false, nil
		}
	}
	return next, next.Digest() != held.Digest(), nil
}

// Fetch is a Read of all that this replica knows of an always writable key, its siblings
// too. What it answers is durable.
func (r *Local) Fetch(c *Call) bool {
	if c.Known == nil {
		c.Known = new(Known)
	}
	c.Known.Watermark = r.engine.Watermark(c.Bucket) // before the record: a purge comes after it
	c.NoValue = false
	return r.Read(c)
}

// Pass promises that copies of changes are refused from now on that have nothing above a
// watermark: they come so late that what has replaced them may be forgotten. See
// WaitForInFlight for those that are being merged.
func (r *Local) Pass(b unkai.Bucket, w unkai.Watermark) {
	next := uint64(unkai.MakeBallot(w.Counter, w.Seat))
	for {
		old := r.passed[b].Load()
		if old >= next || r.passed[b].CompareAndSwap(old, next) {
			return
		}
	}
}

// Passed is the last watermark that was promised for a bucket.
func (r *Local) Passed(b unkai.Bucket) unkai.Watermark {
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

// Holds reports whether there may be hints for a bucket.
func (r *Local) Holds(b unkai.Bucket) bool { return r.filled[b].Load() }

// Emptied notes that there are no hints for a bucket, if that is so.
func (r *Local) Emptied(b unkai.Bucket) {
	r.filled[b].Store(false) // what is kept from here on says so again
	r.WaitForInFlight()      // what has said so before is there now
	for _, err := range r.engine.Scan(b) {
		if err == nil || !errors.Is(err, store.ErrDamaged) {
			r.filled[b].Store(true)
			return
		}
	}
}

// Known passes the records of always writable keys of a bucket, which stay as they are.
func (r *Local) Known(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range r.engine.Scan(b) {
			if errors.Is(err, store.ErrDamaged) || err == nil && len(e.Record.Tail) == 0 {
				continue
			}
			e.Key, e.Record.Tail = slices.Clone(e.Key), slices.Clone(e.Record.Tail)
			e.Record.Item.Value = slices.Clone(e.Record.Item.Value)
			if !yield(e, err) {
				return
			}
		}
	}
}

// Forget removes the record of an always writable key, unless it has changed. ErrConflict: it
// has, or is none.
func (r *Local) Forget(b unkai.Bucket, e *store.Entry) error {
	if err := r.engine.Forget(b, e.Hash, e.Key, e.Record.Ballot, e.Record.Promise); err != nil {
		return fmt.Errorf("delete a hint: %w", err)
	}
	return nil
}
