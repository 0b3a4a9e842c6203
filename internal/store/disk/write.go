package disk

import (
	"errors"
	"fmt"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// Writes and purges of single records go through applyWrite. WriteNew has its own path (bulk.go). Under the
// lock of the key's shard, applyWrite reads the state of the old record (replace.go), and checks the write's
// condition and the free space. It then adds the new record to the shard's write buffer, where reads see it.
// The committer later writes the buffer to Pebble and runs the callback (commit.go).
//
// The purge of a strong record raises the bucket's minimum ballot, so it preserves the record's promise and need
// not compare it. The Promise of an always-writable record holds its digest, which a purge must match.

// Writes fail with ErrBusy at pendingLimit, which is at most maxPendingBytes. That size fits 10,000
// connections with 16 small writes, or a few kilobytes, each.
const (
	maxPendingBytes = 64 << 20
	writeOverhead   = 200 // Bytes charged per write in addition to its key and record
	maxKeyLength    = 255 // The cache stores a key's length in one byte
)

// Write implements store.Engine.
func (e *Engine) Write(w *store.Write) {
	err := w.Validate()
	if err == nil {
		err = e.applyWrite(w, opReplace)
	}
	if err != nil {
		w.Err = fmt.Errorf("writing a record: %w", err)
		w.Callback.WriteDone(w)
	}
}

// PurgeAll implements store.Engine. The purges share an fsync.
func (e *Engine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	writes, done := make([]store.Write, len(requests)), new(writeCounter)
	for i := range requests {
		r, w := &requests[i], &writes[i]
		op := opPurge
		if r.Digest != 0 {
			op = opPurgeEventual
		}
		*w = store.Write{Bucket: b, Hash: r.Hash, Key: r.Key, ExpectedBallot: r.Ballot, ExpectedPromise: r.Digest}
		e.startWrite(w, op, done)
	}
	e.commits.wakeCommitter()
	done.Wait()
	for i := range requests {
		requests[i].Err = nil
		if writes[i].Err != nil {
			requests[i].Err = fmt.Errorf("purging a record: %w", writes[i].Err)
		}
	}
}

// rewriteItems applies opRewrite and waits for the disk. It skips keys without a readable item.
func (e *Engine) rewriteItems(writes []store.Write) error {
	done := new(writeCounter)
	for i := range writes {
		e.startWrite(&writes[i], opRewrite, done)
	}
	e.commits.wakeCommitter()
	done.Wait()
	for i := range writes {
		if err := writes[i].Err; err != nil && !errors.Is(err, store.ErrConflict) && !errors.Is(err, store.ErrCorrupt) {
			return err
		}
	}
	return nil
}

// startWrite applies one of many writes that share an fsync. The caller must wake the committer and
// wait for done before it reads w.Err.
func (e *Engine) startWrite(w *store.Write, op writeOp, done *writeCounter) {
	w.LazySync, w.Callback = true, done
	done.Add(1)
	if err := e.applyWrite(w, op); err != nil {
		w.Err = err
		done.Done()
	}
}

// writeCounter is a store.WriteCallback that lets a goroutine wait for many writes.
type writeCounter struct{ sync.WaitGroup }

func (c *writeCounter) WriteDone(*store.Write) { c.Done() }

// writeOp is what applyWrite does with a key's record.
type writeOp uint8

const (
	opReplace       writeOp = iota // Stores Write.Record
	opPurge                        // Removes a strong record and raises the minimum ballot to its promise
	opPurgeEventual                // Removes a record that has causal metadata
	// Stores an item again in the current format, and moves its due entry to its due time.
	opRewrite
)

// removesCorrupt reports whether w may replace or purge a corrupt record.
func (op writeOp) removesCorrupt(w *store.Write) bool {
	return w.ReplaceCorrupt || (op == opPurge && w.ExpectedBallot == 0)
}

// keepsValue reports whether the new record gets the value of the one that it replaces.
func (op writeOp) keepsValue(w *store.Write) bool { return w.KeepValue || op == opRewrite }

// applyWrite checks w's conditions and queues it for the next commit group. After an error, w was
// not applied and its callback is not called.
func (e *Engine) applyWrite(w *store.Write, op writeOp) error {
	if err := checkKey(w.Hash, w.Key); err != nil {
		return err
	}
	terms := termSet{indexer: e.indexer.Load()}
	if op == opReplace && !w.KeepValue {
		// A write that keeps the ballot, such as a promise, repeats a value that the indexer has already seen.
		terms.addRecord(w.Hash, w.Key, &w.Record, w.Record.Ballot != w.ExpectedBallot /* isNew */)
	}
	// next collects the new record and the decisions on how to store it. Its extension has a ValueLen if the write
	// keeps the body of a split record.
	var next replacement // A composite literal would be copied
	next.record = w.Record
	next.lastAccess = w.LastAccess
	if next.lastAccess == 0 && op == opReplace {
		next.lastAccess = uint32(e.cfg.Now() / 1000)
	}
	isLazy := w.LazySync // The callback may reuse w as soon as the shard is unlocked
	mixed := mixHash(w.Bucket, w.Hash)
	s := &e.mem.shards[shardOf(mixed)]
	s.mu.Lock()
	var old recordState
	id, err := e.readState(s, w, op, mixed, &old)
	switch {
	case err == nil:
		err = e.admitWrite(w, op, &old)
	case errors.Is(err, store.ErrCorrupt) && op.removesCorrupt(w):
		err = e.checkCapacity(w, op, &old)
	}
	// If SetIndexer ran after the terms were extracted, start again.
	mustRetry := err == nil && terms.indexer != e.indexer.Load()
	if err == nil && op.keepsValue(w) {
		if err = next.keepValue(w.Key, op, &old); err != nil {
			err = e.health.reportCorrupt(w.Key, err)
			mustRetry = old.isCached // Pebble may have an intact copy
			s.cache.removeRecord(id, w.Key)
		}
	}
	if err != nil || mustRetry {
		s.mu.Unlock()
		if mustRetry {
			return e.applyWrite(w, op)
		}
		return err
	}
	if !op.keepsValue(w) {
		terms.removeUnchanged(w, &old)
		e.bumpTermVersions(terms.entries) // Keeps a concurrent index cleanup from removing these entries
		next.terms = terms.entries
	}
	if len(w.Patch) > 0 && !w.ReplaceCorrupt {
		next.tryPatch(w, &old)
	}
	if op == opRewrite {
		s.keepAccess(id, w, &next)
	}
	if op == opPurge {
		// Raise the minimum ballot before readers see that the record is gone. It is safe if an
		// earlier commit group persists it before the purge.
		e.buckets.publishMinBallot(w.Bucket, old.promise)
	}
	w.Err = nil
	next.placeDueEntry(w, op, &old)
	e.mem.pendingBytes.Add(next.pendingWeight(w.Key))
	s.applyWrite(id, w, &next, &old)
	if bit := uint64(1) << shardOf(mixed); e.mem.dirtyShards.Load()&bit == 0 {
		e.mem.dirtyShards.Or(bit)
	}
	if !isLazy { // These counts determine how many writes a commit waits for (commit_delay.go)
		s.eagerWrites++
		e.commits.delay.onWrite()
	}
	if old.kind != store.KindNone {
		// Estimate the garbage for reclaim.go. A separately stored value that is kept (ValueLen) is not garbage.
		replacedLen := len(w.Key) + max(old.payloadLen-int(next.extension.ValueLen), 0) + store.MaxRecordOverhead
		e.mem.replacedBytes.Add(int64(replacedLen))
	}
	s.mu.Unlock()
	// Lazy writes must not wait while they approach the limit at which writes are rejected.
	if isLazy && e.mem.pendingBytes.Load() < e.space.pendingLimit()/2 {
		e.commits.lazySync.armTimer()
	} else {
		e.commits.wakeCommitter()
	}
	return nil
}

// admitWrite returns an error if w may not replace old, which is readable or absent. The caller holds the shard's lock.
func (e *Engine) admitWrite(w *store.Write, op writeOp, old *recordState) error {
	if err := e.health.checkOpen(); err != nil {
		return err
	}
	switch {
	case op == opRewrite && old.kind != store.KindItem, w.KeepValue && !w.CanKeepValueOf(old.kind, old.hasCausalMeta):
		return store.ErrNoValueToKeep
	case op == opRewrite: // It changes nothing that a reader sees, so any version will do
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
	return e.checkCapacity(w, op, old)
}

// checkCapacity returns an error if the store has no capacity for w. The caller holds the shard's
// lock.
func (e *Engine) checkCapacity(w *store.Write, op writeOp, old *recordState) error {
	if err := e.health.checkOpen(); err != nil {
		return err
	}
	if e.mem.pendingBytes.Load() >= e.space.pendingLimit() {
		return store.ErrBusy
	}
	if err := e.space.admitAny(); err != nil {
		return err
	}
	// A full store reserves space for deletes. Touches, recovery, and the rounds that reads and deletes depend on
	// may use part of it.
	if w.UseReserve || op == opRewrite {
		return e.space.admitReserved(int64(w.Record.Len() - old.payloadLen))
	}
	switch w.Record.Kind() {
	case store.KindItem:
		return e.space.admitValue(old.kind != store.KindItem || w.Record.Len() > old.payloadLen /* grows */)
	case store.KindPromise:
		return e.space.admitValue(old.kind == store.KindNone /* grows */)
	default:
		return nil
	}
}

// checkKey returns an error if a user key cannot be stored.
func checkKey(hash uint64, key []byte) error {
	switch {
	case len(key) > maxKeyLength:
		return fmt.Errorf("key of %d bytes is longer than %d", len(key), maxKeyLength)
	case layout.IsBodyKey(hash, key):
		return fmt.Errorf("%w: the key ends with its own hash", store.ErrInvalidRecord)
	}
	return nil
}
