package disk

import (
	"cmp"
	"fmt"
	"math/bits"
	"runtime"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

// maxRetainedBatch is how much batch memory is kept for the next commit group. It fits a group
// during a bucket transfer, because regrowing the batch copies everything twice.
const maxRetainedBatch = 16 << 20

// exclusiveOp is a function that the committer runs between two commit groups. At that point, all
// writes applied before the op was queued are durable and no batch is in flight.
type exclusiveOp struct {
	run  func() error
	done chan error
}

type writeList struct{ first, last *store.Write }

// completeWrites runs each write's callback and returns the number of writes. A callback may reuse
// its Write, so Next is read before the call.
func completeWrites(w *store.Write, err error) (n int) {
	for ; w != nil; n++ {
		next := w.Next
		w.Next, w.Err = nil, err
		w.Callback.WriteDone(w)
		w = next
	}
	return n
}

// wakeCommitter notifies the committer of new work. It is cheap if a notification is already
// pending.
func (e *Engine) wakeCommitter() { e.wakeup.Notify() }

// commitLoop is the committer goroutine. The next group accumulates while the current one is
// written, so the group size follows the load and a lone write is not delayed.
func (e *Engine) commitLoop() {
	defer close(e.committerDone)
	for {
		<-e.wakeup                    // Every new piece of work is followed by a notification
		draining := e.draining.Load() // If set, no more work arrives
		for e.commitGroup() && draining {
		}
		if e.hasFailed.Load() {
			return
		}
		if draining {
			if err := e.finalizeCounts(); err != nil {
				e.fail(err)
			}
			return
		}
	}
}

// commitGroup makes the accumulated writes durable, then completes the barriers and runs the
// exclusive ops that were queued before. It returns false if there was no work or the store failed.
func (e *Engine) commitGroup() bool {
	e.delay.awaitWriters(&e.pendingBytes)
	e.yieldToWriters()
	// A compaction can free replaced records only after this commit.
	defer e.space.garbage.Add(e.replacedBytes.Swap(0))
	// Take the barriers and ops before the writes, so that the group includes every write that
	// precedes them.
	e.mu.Lock()
	barriers, ops := e.barriers.first, e.exclusiveOps
	e.barriers, e.exclusiveOps, e.inFlightBarriers = writeList{}, nil, barriers
	e.mu.Unlock()
	e.lazySync.disarmTimer()
	dirtyShards := e.dirtyShards.Swap(0)
	hasRuns := e.runs.hasQueued()
	if dirtyShards == 0 && !hasRuns && barriers == nil && len(ops) == 0 {
		return false
	}
	if dirtyShards != 0 || hasRuns {
		start := time.Now()
		e.space.throttleCommit(e.failedCh)
		if err := e.writeGroup(dirtyShards); err != nil {
			e.fail(err)
			return false
		}
		e.delay.lastCommit = time.Now()
		e.delay.lastDuration = e.delay.lastCommit.Sub(start)
	}
	if w := e.takeInFlightBarriers(); w != nil {
		completeWrites(w, nil)
	}
	for _, op := range ops {
		op.done <- op.run()
	}
	return true
}

// yieldToWriters lets runnable goroutines add to the group for as long as it grows. This is free on
// an idle machine. On a busy one it makes groups about 50% larger, which saves CPU time.
func (e *Engine) yieldToWriters() {
	previous := e.pendingBytes.Load()
	for range 3 {
		runtime.Gosched()
		current := e.pendingBytes.Load()
		if current == previous {
			return
		}
		previous = current
	}
}

// takeInFlightBarriers returns the current group's barriers, unless fail has already taken them.
func (e *Engine) takeInFlightBarriers() *store.Write {
	e.mu.Lock()
	defer e.mu.Unlock()
	w := e.inFlightBarriers
	e.inFlightBarriers = nil
	return w
}

// writeGroup writes the queued runs and the pending writes of the shards in mask as one batch. It
// completes the writes once the batch is durable.
func (e *Engine) writeGroup(mask uint64) error {
	b := e.batch
	b.Reset()
	e.purgedBuckets = e.purgedBuckets[:0]
	for m := mask; m != 0; m &= m - 1 {
		s := &e.shards[bits.TrailingZeros64(m)]
		s.mu.Lock()
		e.total.add(s.startCommit())
		s.mu.Unlock()
	}
	// Take the runs after the shards, so that a write that replaces a run's record is never in an
	// earlier group than the run. Put the runs first in the batch, so that the later write wins.
	for _, r := range e.runs.startCommit() {
		if err := r.appendTo(b, &e.due); err != nil {
			return fmt.Errorf("writing a record: %w", err)
		}
		e.total.add(r.counts)
	}
	if err := e.encodeGroup(b, mask); err != nil {
		return err
	}
	for _, bucket := range e.purgedBuckets {
		key := minBallotKey(bucket)
		if err := b.Set(key, encodeNumbers(nil, key, e.minBallots[bucket].Load()), nil); err != nil {
			return fmt.Errorf("writing a bucket's minimum ballot: %w", err)
		}
	}
	if !b.Empty() {
		if err := e.putCounts(b); err != nil {
			return err
		}
		if err := e.commitBatch(b); err != nil {
			return err
		}
		e.due.publishAdded()
	}
	e.delay.lastWeight, e.delay.lastWrites = 0, 0
	e.runs.unpublishInFlight() // Retire the runs first: the shards' writes are newer
	for m := mask; m != 0; m &= m - 1 {
		s := &e.shards[bits.TrailingZeros64(m)]
		s.mu.Lock()
		w, weight := s.finishCommit(e.bucketGens)
		s.mu.Unlock()
		e.pendingBytes.Add(-weight)
		e.delay.lastWeight += weight
		e.delay.lastWrites += completeWrites(w, nil)
	}
	for _, r := range e.runs.takeInFlight() {
		e.pendingBytes.Add(-r.weight)
		r.completion.finishRun(nil)
	}
	return nil
}

// sortedEntry refers to a live pending entry of a group. sortKey is a prefix of its Pebble key.
type sortedEntry struct {
	sortKey uint64
	shard   uint32
	entry   uint32
}

// maxRetainedSortEntries limits the sort buffer that is kept between groups.
const maxRetainedSortEntries = 64 << 10

// sortGroup returns the in-flight entries of the shards in mask in key order. Pebble can then
// insert each one into its skip list next to the previous one.
func (e *Engine) sortGroup(mask uint64) []sortedEntry {
	all := e.sortBuf[:0]
	for m := mask; m != 0; m &= m - 1 {
		s := bits.TrailingZeros64(m)
		entries := e.shards[s].inFlightBuffer().entries
		for i := range entries {
			if entry := &entries[i]; !entry.dead { // Do not copy the entry: Get updates its access fields concurrently
				all = append(all, sortedEntry{uint64(entry.bucket)<<48 | entry.hash>>16, uint32(s), uint32(i)})
			}
		}
	}
	slices.SortFunc(all, func(a, b sortedEntry) int { return cmp.Compare(a.sortKey, b.sortKey) })
	if e.sortBuf = nil; cap(all) <= maxRetainedSortEntries {
		e.sortBuf = all
	}
	return all
}

// encodeGroup appends the in-flight writes of the shards in mask to the batch. It needs no lock,
// because the bytes of an in-flight group are immutable.
func (e *Engine) encodeGroup(b *pebble.Batch, mask uint64) error {
	sorted := e.sortGroup(mask)
	for _, ref := range sorted {
		p := e.shards[ref.shard].inFlightBuffer()
		entry := &p.entries[ref.entry]
		key := p.keyOf(entry)
		var op *pebble.DeferredBatchOp
		if entry.isPurge() {
			op = b.DeleteDeferred(recordKeyPrefixLen + len(key))
			e.recordPurge(entry.bucket) // After PurgeEventual, this rewrites an unchanged minimum ballot
		} else {
			if entry.kind == store.KindTombstone && !e.space.hasDeletes.Load() {
				e.space.hasDeletes.Store(true)
			}
			rec := p.recordOf(entry)
			op = b.SetDeferred(recordKeyPrefixLen+len(key), len(rec))
			copy(op.Value, rec)
		}
		appendRecordKey(op.Key[:0], entry.bucket, entry.hash, key)
		if err := op.Finish(); err != nil {
			return fmt.Errorf("writing a record: %w", err)
		}
	}
	for _, ref := range sorted { // A second loop keeps the batch nearly sorted
		p := e.shards[ref.shard].inFlightBuffer()
		entry := &p.entries[ref.entry]
		if err := e.due.moveEntry(b, entry.bucket, entry.hash, p.keyOf(entry), entry.oldDue, entry.due); err != nil {
			return err
		}
	}
	for m := mask; m != 0; m &= m - 1 {
		if err := appendTerms(b, e.shards[bits.TrailingZeros64(m)].inFlightBuffer().terms); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) recordPurge(b unkai.Bucket) {
	e.space.hasDeletes.Store(true)
	if n := len(e.purgedBuckets); n == 0 || e.purgedBuckets[n-1] != b { // The group is sorted by bucket
		e.purgedBuckets = append(e.purgedBuckets, b)
	}
}

func (e *Engine) putCounts(b *pebble.Batch) error {
	e.countsProvisional = false
	e.countsBuf = e.total.appendTo(e.countsBuf[:0])
	if err := b.Set(countsKey, e.countsBuf, nil); err != nil {
		return fmt.Errorf("writing record counts: %w", err)
	}
	return nil
}

// commitBatch writes a batch and waits until it is durable under the sync policy. pebblefs.Guard hides I/O
// errors from Pebble, so it also checks whether the store has failed.
func (e *Engine) commitBatch(b *pebble.Batch) error {
	if b.Empty() {
		return nil
	}
	if err := e.position.stampBatch(b); err != nil {
		return err
	}
	e.space.recordWritten(int64(b.Len()))
	e.memFilter.stageBatch(b)
	err := e.db.Apply(b, pebble.Sync)
	e.memFilter.addStaged(b)
	if e.hasFailed.Load() {
		return store.ErrFailed
	}
	if err != nil {
		return fmt.Errorf("writing to the WAL: %w", err)
	}
	e.position.recordCommit()
	return nil
}

// runExclusive runs f on the committer between two commit groups and returns its error.
func (e *Engine) runExclusive(f func() error) error {
	op := exclusiveOp{run: f, done: make(chan error, 1)}
	e.mu.Lock()
	if err := e.checkOpen(); err != nil {
		e.mu.Unlock()
		return err
	}
	e.exclusiveOps = append(e.exclusiveOps, op)
	e.mu.Unlock()
	e.wakeCommitter()
	select {
	case err := <-op.done:
		return err
	case <-e.failedCh:
		return store.ErrFailed
	}
}
