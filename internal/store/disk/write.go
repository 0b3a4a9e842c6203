package disk

import (
	"errors"
	"fmt"
	"sync"

	"unkai"
	"unkai/internal/store"
)

// Writes fail with ErrBusy once maxPendingBytes are waiting for the disk. The limit fits 10,000
// connections with 16 small writes, or a few kilobytes, each.
const (
	maxPendingBytes = 64 << 20
	writeOverhead   = 200 // Bytes charged per write in addition to its key and record
	maxKeyLength    = 255
)

// Write implements store.Engine.
func (e *Engine) Write(w *store.Write) {
	err := w.Validate()
	if err == nil && w.KeepValue {
		w.Record.Item.Value, err = store.LoadKeptValue(e, w, nil)
	}
	if err == nil {
		err = e.applyWrite(w, opReplace)
	}
	if err != nil {
		if w.KeepValue {
			w.Record.Item.Value = nil
		}
		w.Err = fmt.Errorf("writing a record: %w", err)
		w.Callback.WriteDone(w)
	}
}

// Purge implements store.Engine.
func (e *Engine) Purge(b unkai.Bucket, hash uint64, key []byte, at unkai.Ballot) error {
	return e.purgeRecord(&store.Write{Bucket: b, Hash: hash, Key: key, ExpectedBallot: at}, opPurge)
}

// PurgeEventual implements store.Engine.
func (e *Engine) PurgeEventual(b unkai.Bucket, hash uint64, key []byte, at, promised unkai.Ballot) error {
	return e.purgeRecord(&store.Write{Bucket: b, Hash: hash, Key: key, ExpectedBallot: at, ExpectedPromise: promised}, opPurgeEventual)
}

var _ store.BulkPurger = (*Engine)(nil)

// PurgeAll implements store.BulkPurger. The purges share an fsync.
func (e *Engine) PurgeAll(b unkai.Bucket, requests []store.PurgeRequest) {
	writes, done := make([]store.Write, len(requests)), new(writeCounter)
	for i := range requests {
		r, w, op := &requests[i], &writes[i], opPurge
		if r.Digest != 0 {
			op = opPurgeEventual
		}
		*w = store.Write{Bucket: b, Hash: r.Hash, Key: r.Key, ExpectedBallot: r.Ballot, ExpectedPromise: r.Digest, LazySync: true, Callback: done}
		done.Add(1)
		if err := e.applyWrite(w, op); err != nil {
			w.Err = err
			done.Done()
		}
	}
	e.commits.wakeCommitter()
	done.Wait()
	for i := range requests {
		if requests[i].Err = nil; writes[i].Err != nil {
			requests[i].Err = fmt.Errorf("purging a record: %w", writes[i].Err)
		}
	}
}

// writeCounter is a store.WriteCallback that lets a goroutine wait for many writes.
type writeCounter struct{ sync.WaitGroup }

func (c *writeCounter) WriteDone(*store.Write) { c.Done() }

type writeOp uint8

const (
	opReplace       writeOp = iota
	opPurge                 // Removes a strong record and raises the minimum ballot to its promise
	opPurgeEventual         // Removes a record that has causal metadata
)

// purgeRecord removes a record and waits until the removal is durable.
func (e *Engine) purgeRecord(w *store.Write, op writeOp) error {
	done := newWaiter()
	w.Callback = done
	err := e.applyWrite(w, op)
	if err == nil {
		err = done.wait()
	}
	if err != nil {
		return fmt.Errorf("purging a record: %w", err)
	}
	return nil
}

// applyWrite checks w's conditions and queues it for the next commit group. After an error, w was
// not applied and its callback is not called.
func (e *Engine) applyWrite(w *store.Write, op writeOp) error {
	if len(w.Key) > maxKeyLength {
		return fmt.Errorf("key of %d bytes is longer than %d", len(w.Key), maxKeyLength)
	}
	terms := termSet{indexer: e.indexer.Load()}
	if op == opReplace {
		terms.addRecord(w.Hash, w.Key, &w.Record, w.Record.Ballot != w.ExpectedBallot)
	}
	mixed := mixHash(w.Bucket, w.Hash)
	now := uint32(e.cfg.Now() / 1000)
	shardIndex := shardOf(mixed)
	s := &e.mem.shards[shardIndex]
	s.mu.Lock()
	id, old, err := e.currentState(s, w, mixed)
	switch {
	case err == nil:
		err = e.admitWrite(w, op, old)
	case errors.Is(err, store.ErrCorrupt) && (w.ReplaceCorrupt || op == opPurge && w.ExpectedBallot == 0):
		err = e.checkCapacity(w, old)
	}
	if err != nil {
		s.mu.Unlock()
		return err
	}
	// SetIndexer ran after the terms were extracted, so start again.
	if terms.indexer != e.indexer.Load() {
		s.mu.Unlock()
		return e.applyWrite(w, op)
	}
	terms.removeUnchanged(w, old)
	e.bumpTermVersions(terms.entries)
	if op == opPurge {
		// Raise the minimum ballot before readers see that the record is gone. It is safe if an
		// earlier group persists it before the purge.
		e.buckets.publishMinBallot(w.Bucket, old.promise)
	}
	w.Err = nil
	e.commits.delay.onWrite(e.mem.pendingBytes.Add(pendingWeight(w, terms.entries)))
	s.applyWrite(id, w, terms.entries, old, now)
	if w.KeepValue {
		w.Record.Item.Value = nil
	}
	if bit := uint64(1) << shardIndex; e.mem.dirtyShards.Load()&bit == 0 {
		e.mem.dirtyShards.Or(bit)
	}
	if old.kind != store.KindNone {
		e.mem.replacedBytes.Add(int64(len(w.Key) + old.payloadLen + store.MaxRecordOverhead))
	}
	s.mu.Unlock()
	if w.LazySync && e.mem.pendingBytes.Load() < e.space.pendingLimit()/2 {
		e.commits.lazySync.armTimer()
	} else {
		e.commits.wakeCommitter()
	}
	return nil
}

// pendingWeight returns a write's contribution to memoryTier.pendingBytes.
func pendingWeight(w *store.Write, terms []store.TermEntry) int64 {
	return int64(len(w.Key) + w.Record.Len() + len(terms)*termKeySize + writeOverhead)
}

// admitWrite returns an error if w may not replace old. The caller holds the shard's lock.
func (e *Engine) admitWrite(w *store.Write, op writeOp, old recordState) error {
	if err := e.health.checkOpen(); err != nil {
		return err
	}
	switch {
	case w.ReplaceCorrupt:
		return fmt.Errorf("%w: the record to restore is not corrupt", store.ErrConflict)
	case w.ExpectedBallot != old.ballot:
		return fmt.Errorf("%w: accepted ballot is %v, expected %v", store.ErrConflict, old.ballot, w.ExpectedBallot)
	case op != opReplace && old.kind == store.KindNone:
		return fmt.Errorf("%w: the record does not exist", store.ErrConflict)
	case op != opReplace && old.hasCausalMeta != (op == opPurgeEventual):
		return fmt.Errorf("%w: the record belongs to the other consistency mode", store.ErrConflict)
	case op != opPurge && w.ExpectedPromise != old.promise:
		return fmt.Errorf("%w: promised ballot is %v, expected %v", store.ErrConflict, old.promise, w.ExpectedPromise)
	}
	return e.checkCapacity(w, old)
}

// checkCapacity returns an error if the store has no capacity for w. The caller holds the shard's
// lock.
func (e *Engine) checkCapacity(w *store.Write, old recordState) error {
	if err := e.health.checkOpen(); err != nil {
		return err
	}
	if e.mem.pendingBytes.Load() >= e.space.pendingLimit() {
		return store.ErrBusy
	}
	if err := e.space.admitAny(); err != nil {
		return err
	}
	if w.UseReserve {
		return e.space.admitReserved(int64(w.Record.Len() - old.payloadLen))
	}
	switch w.Record.Kind() {
	case store.KindItem:
		return e.space.admitValue(old.kind != store.KindItem || w.Record.Len() > old.payloadLen)
	case store.KindPromise:
		return e.space.admitValue(old.kind == store.KindNone)
	default:
		return nil
	}
}

// waiter is a store.WriteCallback that a goroutine can block on.
type waiter chan error

func newWaiter() waiter { return make(waiter, 1) }

func (d waiter) WriteDone(w *store.Write) { d <- w.Err }

func (d waiter) wait() error { return <-d }
