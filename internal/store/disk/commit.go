package disk

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/base/wait"
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// maxRetainedBatch is how much batch memory is kept for the next commit group. It fits a commit group
// during a bucket transfer, because regrowing the batch copies everything twice.
const maxRetainedBatch = 16 << 20

// committer writes all batches, one commit group at a time.
//
// Writers add to their shard's active buffer. The committer swaps the buffers, which puts the writes in flight, and
// completes them once the batch is durable. The package comment lists the four delays before a batch is written.
//
// Sorted runs, due index entries and terms share the commit group's batch.
type committer struct {
	storage
	mem     *memoryTier
	buckets *bucketTable

	mu               sync.Mutex   // Guards the fields in this block
	barriers         writeList    // Barriers for all keys that wait for the next commitPending
	mustForceSync    bool         // One of barriers has ForceSync set
	inFlightBarriers *store.Write // Barriers that commitPending has taken
	exclusiveOps     []exclusiveOp

	wakeup        wait.Signal
	lazySync      lazySyncTimer
	delay         *commitDelay
	timer         commitTimer
	draining      atomic.Bool   // Close has stopped all new work
	writesAborted chan struct{} // Closed when abortWrites has completed all pending writes
	generation    atomic.Uint64 // As stored; see Engine.Generation
	due           dueWriter

	// Only the committer's goroutine uses these fields.
	helpers       sync.WaitGroup // See finishInParallel
	batch         *writeBatch    // Reused for every commit group
	sortBuf       []sortedEntry  // Reused by sortGroup
	position      positionTracker
	total         store.Counts // Of the records in Pebble and in the batch being built
	countsBuf     []byte       // Reused by putCounts
	purgedBuckets []kv.Bucket  // Buckets whose minimum ballot the current commit group must store
}

func newCommitter(s storage, mem *memoryTier, buckets *bucketTable) *committer {
	c := &committer{
		storage:       s,
		mem:           mem,
		buckets:       buckets,
		wakeup:        wait.NewSignal(),
		delay:         newCommitDelay(),
		writesAborted: make(chan struct{}),
		due:           dueWriter{heads: make([]dueHead, len(buckets.dropCounts))},
	}
	c.due.recent.buckets = make([]recentBucket, len(buckets.dropCounts))
	c.lazySync.initTimer(c.wakeCommitter)
	return c
}

// exclusiveOp is a function that the committer runs between two commit groups. At that point, all
// writes applied before the op was queued are durable and no batch is in flight.
type exclusiveOp struct {
	run  func() error
	done chan error
}

// writeList is a queue of writes, linked through store.Write.Next.
type writeList struct{ first, last *store.Write }

func (l *writeList) pushWrite(w *store.Write) {
	w.Next = nil
	if l.last == nil {
		l.first = w
	} else {
		l.last.Next = w
	}
	l.last = w
}

// takeWrites empties the list and returns its first write.
func (l *writeList) takeWrites() *store.Write {
	first := l.first
	*l = writeList{}
	return first
}

// completeWrites runs each write's callback. A callback may reuse its Write, so Next is read before
// the call.
func completeWrites(w *store.Write, err error) {
	for w != nil {
		next := w.Next
		w.Next, w.Err = nil, err
		w.Callback.WriteDone(w)
		w = next
	}
}

// wakeCommitter notifies the committer of new work. It is cheap if a notification is already
// pending.
func (c *committer) wakeCommitter() { c.wakeup.Notify() }

// commitLoop is the committer goroutine. The next commit group accumulates while the current one is
// written, so the commit group size follows the load and a lone write is not delayed.
func (c *committer) commitLoop() {
	defer close(c.health.committerDone)
	for {
		<-c.wakeup                          // Every new piece of work is followed by a notification
		draining := c.draining.Load()       // If set, no more work arrives
		for c.commitPending() && draining { // Commit once, or until no work is left
		}
		if draining || c.health.hasFailed.Load() {
			return
		}
	}
}

// commitPending makes the accumulated writes durable, then completes the barriers and runs the
// exclusive ops that were queued before. It returns false if there was no work or the store failed.
func (c *committer) commitPending() bool {
	c.delay.awaitWriters()
	c.yieldToWriters()
	// A compaction can free replaced records only after this commit. Their size is therefore read now, and counted as
	// garbage on return.
	defer c.space.garbage.Add(c.mem.replacedBytes.Swap(0))
	// Take the barriers and ops before the writes, so that the commit groups include every write that
	// precedes them.
	c.mu.Lock()
	barriers := c.barriers.takeWrites()
	c.inFlightBarriers = barriers
	ops := c.exclusiveOps
	c.exclusiveOps = nil
	mustForceSync := c.mustForceSync
	c.mustForceSync = false
	c.mu.Unlock()
	c.lazySync.disarmTimer()
	dirtyShards := c.mem.dirtyShards.Swap(0)
	hasSortedRuns := c.mem.sortedRuns.hasQueued()
	if dirtyShards == 0 && !hasSortedRuns && barriers == nil && len(ops) == 0 {
		return false
	}
	for dirtyShards != 0 || hasSortedRuns {
		c.space.throttleCommit(c.health.failedCh)
		taken, eagerWrites := c.takeShards(dirtyShards)
		if err := c.writeGroup(taken, eagerWrites); err != nil {
			c.health.fail(err)
			return false
		}
		dirtyShards &^= taken
		hasSortedRuns = false // The first commit group has taken them
	}
	if mustForceSync && c.forceSync() != nil {
		return false
	}
	completeWrites(c.takeInFlightBarriers(), nil)
	for _, op := range ops {
		op.done <- op.run()
	}
	return true
}

// forceSync fsyncs the commits whose fsync the sync policy has skipped. An error has already failed the store.
// Any goroutine may call it.
func (c *committer) forceSync() error {
	commit := c.position.acked.Load()
	c.db.guard.WALs.SyncAll()
	if c.health.hasFailed.Load() {
		return store.ErrFailed
	}
	c.position.publishSynced(commit)
	return nil
}

// yieldToWriters yields up to three times while the commit group grows. This is free on an idle machine.
// On a busy one, the larger commit groups need fewer fsyncs.
func (c *committer) yieldToWriters() {
	previous := c.mem.pendingBytes.Load()
	for range 3 {
		runtime.Gosched()
		current := c.mem.pendingBytes.Load()
		if current == previous {
			return
		}
		previous = current
	}
}

// takeInFlightBarriers returns the barriers of commitPending, unless fail has already taken them.
func (c *committer) takeInFlightBarriers() *store.Write {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.inFlightBarriers
	c.inFlightBarriers = nil
	return w
}

// takeShards puts the writes of shards in mask in flight, until they reach Config.MemTableBytes. Pebble
// needs several times a batch's size in memory, so a backlog must not become one batch.
// It returns the shards that it took, and the number of their writes without LazySync.
func (c *committer) takeShards(mask uint64) (taken uint64, eagerWrites int64) {
	remainingBytes := cmp.Or(c.db.cfg.MemTableBytes, math.MaxInt64)
	for ; mask != 0 && remainingBytes > 0; mask &= mask - 1 {
		i := bits.TrailingZeros64(mask)
		s := &c.mem.shards[i]
		s.mu.Lock()
		c.total.Add(s.startCommit())
		remainingBytes -= s.inFlightBuffer().weight
		eagerWrites += s.eagerWrites
		s.eagerWrites = 0
		s.mu.Unlock()
		taken |= 1 << i
	}
	return taken, eagerWrites
}

// writeGroup writes the queued sorted runs and the in-flight writes of the shards in mask as one batch. It
// completes the writes once the batch is durable.
func (c *committer) writeGroup(mask uint64, eagerWrites int64) error {
	start := time.Now()
	b := c.batch
	b.Reset()
	c.purgedBuckets = c.purgedBuckets[:0]
	// Take the sorted runs after the shards, so that a write that replaces a sorted run's record is never in an
	// earlier commit group than the sorted run. Put the sorted runs first in the batch, so that the later write wins.
	for _, r := range c.mem.sortedRuns.startCommit() {
		r.appendTo(b, &c.due)
		c.total.Add(r.counts)
	}
	c.encodeGroup(b, mask)
	// A bucket's minimum ballot preserves the promise of a purged record, so it must become durable together with
	// the purge.
	for _, bucket := range c.purgedBuckets {
		key := layout.MinBallotKey(bucket)
		b.set(key, layout.EncodeNumbers(nil, key, c.buckets.minBallots[bucket].Load()))
	}
	if !b.Empty() {
		c.putCounts(b)
		if err := c.commitBatch(b); err != nil {
			return err
		}
		c.due.publishAdded()
	}
	c.delay.onCommit(eagerWrites, start)
	c.mem.sortedRuns.unpublishInFlight() // Retire the sorted runs first: the shards' writes are newer
	c.finishInParallel(mask)
	for _, r := range c.mem.sortedRuns.takeInFlight() {
		c.mem.pendingBytes.Add(-r.weight)
		r.completion.finishSortedRun(nil)
	}
	return nil
}

const (
	// minShardsToSplit corresponds to a commit group of about 45 writes.
	minShardsToSplit = shardCount / 2
	shardsPerHelper  = 16 // The committer and three helpers share the 64 shards
)

// finishInParallel is finishShards. It divides a large commit group among several goroutines, because the
// committer's CPU time limits the writes of a node with many cores.
func (c *committer) finishInParallel(mask uint64) {
	if bits.OnesCount64(mask) >= minShardsToSplit {
		const own uint64 = 1<<shardsPerHelper - 1
		for shift := shardsPerHelper; shift < shardCount; shift += shardsPerHelper {
			part := mask & (own << shift)
			c.helpers.Go(func() { c.finishShards(part) })
		}
		mask &= own
	}
	c.finishShards(mask)
	c.helpers.Wait()
}

// finishShards moves the durable records of the shards in mask into the cache, and completes their writes.
func (c *committer) finishShards(mask uint64) {
	for m := mask; m != 0; m &= m - 1 {
		s := &c.mem.shards[bits.TrailingZeros64(m)]
		s.mu.Lock()
		w, weight := s.finishCommit(c.buckets.dropCounts)
		s.mu.Unlock()
		left := c.mem.pendingBytes.Add(-weight)
		if invariants.Enabled && left < 0 {
			invariants.Fail("the pending writes weigh %d bytes", left)
		}
		completeWrites(w, nil)
	}
}

// sortedEntry refers to a live pending entry of a commit group. From the top, it holds 32 bits of the key's hash, 6 of
// the shard, and 26 of the index in the shard's in-flight buffer. An integer sorts several times faster than a struct.
//
// A bucket is the top of a hash, so the order is close to that of Pebble's keys. It affects only the speed.
type sortedEntry uint64

const entryIndexBits = 26 // A shard with more pending writes would take over 12 GiB

func (e sortedEntry) shard() int { return int(e >> entryIndexBits % shardCount) }
func (e sortedEntry) index() int { return int(e % (1 << entryIndexBits)) }

// maxRetainedSortEntries limits the sort buffer that is kept between commit groups. One large commit group would
// otherwise hold its memory permanently.
const maxRetainedSortEntries = 64 << 10

// sortGroup returns the in-flight entries of the shards in mask in key order. Pebble can then
// insert each one into its skip list next to the previous one.
func (c *committer) sortGroup(mask uint64) []sortedEntry {
	all := c.sortBuf[:0]
	for m := mask; m != 0; m &= m - 1 {
		s := bits.TrailingZeros64(m)
		entries := c.mem.shards[s].inFlightBuffer().entries
		for i := range entries {
			if entry := &entries[i]; !entry.dead { // Do not copy the entry: Get updates its access fields concurrently
				all = append(all, sortedEntry(entry.hash>>32<<32|uint64(s)<<entryIndexBits|uint64(i)))
			}
		}
	}
	slices.Sort(all)
	c.sortBuf = nil
	if cap(all) <= maxRetainedSortEntries {
		c.sortBuf = all
	}
	return all
}

// encodeGroup appends the in-flight writes of the shards in mask to the batch. It needs no lock,
// because the bytes of an in-flight commit group are immutable.
func (c *committer) encodeGroup(b *writeBatch, mask uint64) {
	sorted := c.sortGroup(mask)
	for _, ref := range sorted {
		p := c.mem.shards[ref.shard()].inFlightBuffer()
		entry := &p.entries[ref.index()]
		if invariants.Enabled {
			p.checkEntry(entry)
		}
		if entry.hasPurge {
			c.recordPurge(entry.bucket) // For an always-writable key, this rewrites an unchanged minimum ballot
		} else if entry.kind == store.KindTombstone && !c.space.hasDeletes.Load() {
			c.space.hasDeletes.Store(true) // Makes a full store flush its memtable to free space
		}
		at := store.Location{Bucket: entry.bucket, Hash: entry.hash, Key: p.keyOf(entry)}
		putStored(b, at, p.recordOf(entry), entry.body)
	}
	// Due entries up to the horizon can stay in memory. The batch persists those in one value, a page, instead of
	// one key each. Open reloads the pages.
	horizon := c.db.cfg.Now() + recentHorizon.Milliseconds()
	for _, ref := range sorted { // A second loop keeps the batch nearly sorted
		p := c.mem.shards[ref.shard()].inFlightBuffer()
		entry := &p.entries[ref.index()]
		c.due.moveRecentEntry(b, entry, p.keyOf(entry), horizon)
	}
	for m := mask; m != 0; m &= m - 1 {
		appendTerms(b, c.mem.shards[bits.TrailingZeros64(m)].inFlightBuffer().terms)
	}
	c.due.recent.writePages(b)
}

// recordPurge notes that the current commit group purges a record of a bucket.
func (c *committer) recordPurge(b kv.Bucket) {
	c.space.hasDeletes.Store(true)
	if n := len(c.purgedBuckets); n == 0 || c.purgedBuckets[n-1] != b { // The commit group is sorted by bucket
		c.purgedBuckets = append(c.purgedBuckets, b)
	}
}

// putCounts adds c.total to a batch.
func (c *committer) putCounts(b *writeBatch) {
	c.countsBuf = layout.EncodeCounts(c.countsBuf, c.total)
	b.set(layout.CountsKey, c.countsBuf)
}

// commitBatch writes a batch and waits until it is durable under the sync policy. pebblefs.Guard hides I/O
// errors from Pebble, so it also checks whether the store has failed.
// The batch gets a commit number, by which Open detects lost writes (position.go). memFilter records its keys, so
// that lookups of other keys can skip Pebble's memtables.
func (c *committer) commitBatch(b *writeBatch) error {
	if b.Empty() {
		return b.err
	}
	c.timer.start(b.Len())
	defer c.timer.finish()
	c.db.backlog.paceCommit(b.Len())
	c.position.stampBatch(b)
	if b.err != nil {
		return fmt.Errorf("building a batch: %w", b.err)
	}
	c.space.recordWritten(int64(b.Len()))
	c.db.memFilter.stageBatch(b.Batch) // Apply assigns the sequence number for addStaged, but may take the contents
	// Lookups reuse SSTable iterators until a flush increments view. Pebble may flush this batch before new iterators
	// can see it, so an iterator that was created between that flush and the end of Apply must not be reused.
	view := c.db.iterators.view.Load()
	err := c.db.Apply(b.Batch, pebble.Sync)
	if c.db.iterators.view.Load() != view {
		c.db.iterators.invalidate()
	}
	c.db.memFilter.addStaged(b.Batch)
	if c.health.hasFailed.Load() {
		return store.ErrFailed
	}
	if err != nil {
		return fmt.Errorf("writing to the WAL: %w", err)
	}
	c.position.recordCommit()
	return nil
}

// runExclusive runs f on the committer between two commit groups and returns its error.
func (c *committer) runExclusive(f func() error) error {
	op := exclusiveOp{run: f, done: make(chan error, 1)}
	c.mu.Lock()
	if err := c.health.checkOpen(); err != nil {
		c.mu.Unlock()
		return err
	}
	c.exclusiveOps = append(c.exclusiveOps, op)
	c.mu.Unlock()
	c.wakeCommitter()
	select {
	case err := <-op.done:
		return err
	case <-c.health.failedCh:
		return store.ErrFailed
	}
}

// commitKey durably sets one key. It must run in runExclusive.
func (c *committer) commitKey(key, value []byte) error {
	batch := c.db.newBatch()
	batch.set(key, value)
	return c.commitBatch(batch)
}

// Barrier implements store.Engine. ForceSync is meant for a barrier without a key.
func (e *Engine) Barrier(w *store.Write) {
	if len(w.Key) == 0 || !e.commits.tryAddKeyBarrier(w) {
		e.commits.addBarrier(w)
	}
}

// tryAddKeyBarrier adds w to the write buffer that has the last write of its key, if there is one. A
// barrier for all keys would also wait for later commit groups.
func (c *committer) tryAddKeyBarrier(w *store.Write) bool {
	id := keyID{mixed: mixHash(w.Bucket, w.Hash), bucket: w.Bucket}
	s := &c.mem.shards[shardOf(id.mixed)]
	s.mu.Lock()
	defer s.mu.Unlock()
	p, entry := s.findPending(id, w.Key)
	if entry == nil || c.health.checkOpen() != nil {
		return false
	}
	p.pushWrite(w)
	if p == s.activeBuffer() { // A write with LazySync has not woken the committer
		c.wakeCommitter()
	}
	return true
}

// addBarrier queues w until all writes that were applied before are durable.
func (c *committer) addBarrier(w *store.Write) {
	w.Next, w.Err = nil, nil
	c.mu.Lock()
	if err := c.health.checkOpen(); err != nil {
		c.mu.Unlock()
		w.Err = fmt.Errorf("waiting for the disk: %w", err)
		w.Callback.WriteDone(w)
		return
	}
	c.mustForceSync = c.mustForceSync || w.ForceSync
	c.barriers.pushWrite(w)
	c.mu.Unlock()
	c.wakeCommitter()
}

// fenceWriters waits for every goroutine that currently holds a shard's lock or c.mu. Afterwards,
// no goroutine is still acting on a check that it made before the call.
func (c *committer) fenceWriters() {
	for i := range c.mem.shards {
		c.mem.shards[i].mu.Lock()
		c.mem.shards[i].mu.Unlock() //nolint:staticcheck // Acquiring the lock is the barrier
	}
	c.mu.Lock()
	c.mu.Unlock() //nolint:staticcheck // As above
}

// abortWrites completes all pending writes and barriers after the store has failed.
func (c *committer) abortWrites(cause error) {
	for i := range c.mem.shards {
		s := &c.mem.shards[i]
		s.mu.Lock()
		// Each list is taken only once, here or by the committer.
		inFlight := s.inFlightBuffer().takeWrites()
		queued := s.activeBuffer().takeWrites()
		s.mu.Unlock()
		completeWrites(inFlight, cause)
		completeWrites(queued, cause)
	}
	for _, r := range c.mem.sortedRuns.takeAll() {
		r.completion.finishSortedRun(cause)
	}
	c.mu.Lock()
	queuedBarriers := c.barriers.takeWrites()
	inFlightBarriers := c.inFlightBarriers
	c.inFlightBarriers = nil
	c.mu.Unlock()
	completeWrites(queuedBarriers, cause)
	completeWrites(inFlightBarriers, cause)
	c.wakeCommitter()
	close(c.writesAborted)
}
