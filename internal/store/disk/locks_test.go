package disk

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
)

// The tests in this file call the methods that share a lock concurrently. They need the race detector to fail.

func TestPartsAreSafeForConcurrentUse(t *testing.T) {
	var head dueHead
	runConcurrently(
		func() { head.lowerTo(1) }, func() { head.readBound() },
		func() { head.beginSeek(0) }, func() { head.endSeek(2) },
	)

	var timer commitTimer
	runConcurrently(func() { timer.start(0) }, timer.finish, func() { timer.read() }, func() { timer.isSteadilySlow() })

	var backoff compactionBackoff
	done := make(chan struct{})
	close(done)
	backoff.done = done
	input := []pebble.LevelInfo{{Tables: make([]pebble.TableInfo, 1)}}
	failed := pebble.CompactionInfo{Err: pebble.ErrCorruption, Input: input}
	backoff.onCompactionEnd(failed)
	runConcurrently(
		func() { backoff.onCompactionBegin(failed) }, func() { backoff.onCompactionEnd(failed) },
		func() { backoff.onTableCreated(0) }, backoff.onDiskUsage,
	)

	recent := recentDue{buckets: make([]recentBucket, 1)}
	entry, page := store.DueEntry{Due: 1}, &duePage{live: 1}
	for _, change := range []func(){
		func() { recent.insertEntry(page, 0, entry) },
		func() { recent.tryRemoveEntry(0, entry) },
		func() { recent.clearBucket(0) },
	} {
		runConcurrently(change, func() { recent.copyEntries(0, 0, store.MaxDue) })
	}

	runs := sortedRunSet{byBucket: make([]atomic.Pointer[[]*sortedRun], 1)}
	for _, step := range []func(){
		func() { runs.addSortedRun(new(sortedRun)) }, func() { runs.hasQueued() }, func() { runs.startCommit() },
		runs.unpublishInFlight, func() { runs.takeInFlight() },
	} {
		runConcurrently(step, func() { runs.takeAll() })
	}
}

// The committer of an engine that is not open does not run, so no other synchronization hides a missing lock.
func TestQueuesAreSafeForConcurrentUse(t *testing.T) {
	e := newEngine(smallConfig(nil))
	c, key := e.commits, newWrite("k", store.Record{}, store.Record{})
	id := keyID{mixed: mixHash(key.Bucket, key.Hash), bucket: key.Bucket}
	s, mask := &e.mem.shards[shardOf(id.mixed)], uint64(1)<<shardOf(id.mixed)
	change := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.filters, s.cache, s.counts, s.buffers, s.active = [2]uint64{}, cache{}, store.Counts{}, [2]writeBuffer{}, 0
	}
	builder := e.newSortedRunBuilder(key.Bucket, []store.Entry{{Hash: key.Hash, Record: itemAt(1, 1)}})
	for _, use := range []func(){
		func() { c.tryAddKeyBarrier(key) }, func() { c.takeShards(mask) }, func() { c.finishShards(mask) },
		func() { e.mem.seemsCached(store.Location{Bucket: key.Bucket, Hash: key.Hash}) },
		func() { _ = e.mem.freeCaches() }, builder.lookUpInMemory,
	} {
		runConcurrently(use, change)
	}
	runConcurrently(
		func() { c.addBarrier(&store.Write{Callback: newWaiter()}) }, func() { c.takeInFlightBarriers() },
		func() { c.commitPending() },
	)
}

func TestEngineIsSafeForConcurrentUse(t *testing.T) {
	s := openSmallStore(t, func(cfg *Config) { cfg.Sync = SyncOff })
	s.put("flushed", itemAt(1, minSplitBytes))
	check(t, s.db.Flush())
	s.SetIndexer(byValue)
	report := func(err error) {
		if err != nil && !errors.Is(err, store.ErrConflict) {
			t.Error(err)
		}
	}
	var counter atomic.Uint64
	write := func() {
		old, err := s.head("k")
		report(errors.Join(err, s.write(newWrite("k", old.Record, tombstoneAt(counter.Add(1))))))
	}
	useIterator := func() {
		it, err := s.db.iterators.acquire(s.db.DB, forMiss)
		report(errors.Join(err, s.db.iterators.release(it)))
	}
	runConcurrently(useIterator, useIterator, s.db.iterators.closeAll)
	runConcurrently(
		write, write,
		func() { _, err := s.get("k"); report(err) },
		func() { _, done := s.startWriteNew(fmt.Sprint(counter.Add(1)), tombstoneAt(1)); report(done.wait()) },
		func() { report(s.startBarrier(*newWrite("k", store.Record{}, store.Record{})).wait()) },
		func() { report(lastError(s.ScanDue(1, store.DueNow, store.MaxDue))) },
		func() { s.Prefetch([]store.Location{{Bucket: 1, Hash: testHash("k")}}) },
		func() { s.Stats() },
		func() { report(s.SetSweptEpoch(1)) },
		func() { report(s.DropBucket(1)) },
	)
	checkCounts(t, s.Engine)
}
