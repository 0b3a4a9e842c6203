package disk

import (
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/store"
)

// What may wait for the disk, in bytes; beyond it writes are refused with
// ErrBusy. It is enough for ten thousand connections with sixteen small writes
// each, or for every one of them to send a few kilobytes.
const (
	maxWaiting   = 64 << 20
	writeWeight  = 200 // of a write beside its key, value and tail
	maxKeyLength = 255
)

// Write implements store.Engine.
func (e *Engine) Write(w *store.Write) {
	err := w.Record.Validate()
	if err == nil {
		err = e.apply(w, replace)
	}
	if err != nil {
		w.Err = fmt.Errorf("writing a record: %w", err)
		w.Callback.WriteDone(w)
	}
}

// Purge implements store.Engine.
func (e *Engine) Purge(b unkai.Bucket, hash uint64, key []byte, at unkai.Ballot) error {
	return e.erase(&store.Write{Bucket: b, Hash: hash, Key: key, ExpectedBallot: at}, purge)
}

// PurgeEventual implements store.Engine.
func (e *Engine) PurgeEventual(b unkai.Bucket, hash uint64, key []byte, at, promised unkai.Ballot) error {
	return e.erase(&store.Write{Bucket: b, Hash: hash, Key: key, ExpectedBallot: at, ExpectedPromise: promised}, forget)
}

// change is what becomes of a record.
type change uint8

const (
	replace change = iota
	purge          // it goes, and the floor keeps its promise
	forget         // it goes, with its tail
)

// erase has a record go, durably.
func (e *Engine) erase(w *store.Write, c change) error {
	done := newWaiter()
	w.Callback = done
	err := e.apply(w, c)
	if err == nil {
		err = done.wait()
	}
	if err != nil {
		return fmt.Errorf("purging a record: %w", err)
	}
	return nil
}

// apply puts w into the group that gathers, or says why it cannot be.
func (e *Engine) apply(w *store.Write, c change) error {
	if len(w.Key) > maxKeyLength {
		return fmt.Errorf("key of %d bytes is longer than %d", len(w.Key), maxKeyLength)
	}
	terms := found{by: e.terms.Load()}
	if c == replace {
		terms.add(w.Hash, w.Key, &w.Record, w.Record.Ballot != w.ExpectedBallot)
	}
	mixed := mix(w.Bucket, w.Hash)
	now := uint32(e.cfg.Now() / 1000)
	i := shardOf(mixed)
	s := &e.shards[i]
	s.mu.Lock()
	n, old, err := e.current(s, w, mixed)
	switch {
	case err == nil:
		err = e.admit(w, c, old)
	case errors.Is(err, store.ErrCorrupt) && (w.ReplaceCorrupt || c == purge && w.ExpectedBallot == 0):
		err = e.mayWrite(w, old)
	}
	if err != nil {
		s.mu.Unlock()
		return err
	}
	if terms.by != e.terms.Load() {
		s.mu.Unlock()
		return e.apply(w, c)
	}
	terms.without(w, old)
	e.wrote(terms.entries)
	if c == purge {
		// Raised before the record is seen to be gone. That a group may write
		// it before the purge itself is on the safe side.
		e.raiseFloor(w.Bucket, old.promise)
	}
	w.Err = nil
	e.delay.came(e.waiting.Add(weight(w, terms.entries)))
	s.append(n, w, terms.entries, old, now)
	if bit := uint64(1) << i; e.dirty.Load()&bit == 0 {
		e.dirty.Or(bit)
	}
	if old.kind != store.KindNone {
		e.replaced.Add(int64(len(w.Key) + old.length + store.MaxRecordOverhead))
	}
	s.mu.Unlock()
	if w.LazySync && e.waiting.Load() < e.space.waiting()/2 {
		e.relaxed.wake()
	} else {
		e.wake()
	}
	return nil
}

func weight(w *store.Write, terms []store.TermEntry) int64 {
	return int64(len(w.Key) + w.Record.Len() + len(terms)*termKeySize + writeWeight)
}

// admit says whether w may replace old. The shard's lock is held.
func (e *Engine) admit(w *store.Write, c change, old state) error {
	if err := e.stopped(); err != nil {
		return err
	}
	switch {
	case w.ReplaceCorrupt:
		return fmt.Errorf("%w: the record to restore is not corrupt", store.ErrConflict)
	case w.ExpectedBallot != old.ballot:
		return fmt.Errorf("%w: accepted ballot is %v, expected %v", store.ErrConflict, old.ballot, w.ExpectedBallot)
	case c != replace && old.kind == store.KindNone:
		return fmt.Errorf("%w: the record does not exist", store.ErrConflict)
	case c != replace && old.tail != (c == forget):
		return fmt.Errorf("%w: the record belongs to the other consistency mode", store.ErrConflict)
	case c != purge && w.ExpectedPromise != old.promise:
		return fmt.Errorf("%w: promised ballot is %v, expected %v", store.ErrConflict, old.promise, w.ExpectedPromise)
	}
	return e.mayWrite(w, old)
}

// mayWrite says whether there is room for w. The shard's lock is held.
func (e *Engine) mayWrite(w *store.Write, old state) error {
	if err := e.stopped(); err != nil {
		return err
	}
	if e.waiting.Load() >= e.space.waiting() {
		return store.ErrBusy
	}
	if err := e.space.admitAny(); err != nil {
		return err
	}
	if w.UseReserve {
		return e.space.admitReserved(int64(w.Record.Len() - old.length))
	}
	switch w.Record.Kind() {
	case store.KindItem:
		return e.space.admit(old.kind != store.KindItem || w.Record.Len() > old.length)
	case store.KindPromise:
		return e.space.admit(old.kind == store.KindNone)
	default:
		return nil
	}
}

func (e *Engine) raiseFloor(b unkai.Bucket, at unkai.Ballot) {
	f := &e.floors[b]
	for {
		old := f.Load()
		if old >= uint64(at) || f.CompareAndSwap(old, uint64(at)) {
			return
		}
	}
}

// MinBallot implements store.Engine.
func (e *Engine) MinBallot(b unkai.Bucket) unkai.Ballot { return unkai.Ballot(e.floors[b].Load()) }

// RaiseMinBallot implements store.Engine.
func (e *Engine) RaiseMinBallot(b unkai.Bucket, at unkai.Ballot) error {
	err := e.exclusive(func() error {
		batch := e.db.NewBatch()
		key := floorKey(b)
		if err := batch.Set(key, sealNumber(key, max(e.floors[b].Load(), uint64(at))), nil); err != nil {
			return err
		}
		if err := e.once(batch); err != nil {
			return err
		}
		e.raiseFloor(b, at) // no earlier: who asks for it relies on it; and before a drop
		return nil
	})
	if err != nil {
		return fmt.Errorf("raising the minimum ballot of bucket %d: %w", b, err)
	}
	return nil
}

// Barrier implements store.Engine.
func (e *Engine) Barrier(w *store.Write) {
	w.Next, w.Err = nil, nil
	e.mu.Lock()
	if err := e.stopped(); err != nil {
		e.mu.Unlock()
		w.Err = fmt.Errorf("waiting for the disk: %w", err)
		w.Callback.WriteDone(w)
		return
	}
	if e.barriers.last == nil {
		e.barriers.first = w
	} else {
		e.barriers.last.Next = w
	}
	e.barriers.last = w
	e.mu.Unlock()
	e.wake()
}

// waiter is a Done for one who waits.
type waiter chan error

func newWaiter() waiter { return make(waiter, 1) }

// WriteDone implements store.Done.
func (d waiter) WriteDone(w *store.Write) { d <- w.Err }

func (d waiter) wait() error { return <-d }
