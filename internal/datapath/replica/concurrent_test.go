package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

// runTogether calls each function repeatedly on its own goroutine. The argument counts from 1.
func runTogether(rounds uint64, functions ...func(uint64)) {
	var running sync.WaitGroup
	for _, run := range functions {
		running.Go(func() {
			for i := range rounds {
				run(i + 1)
				runtime.Gosched()
			}
		})
	}
	running.Wait()
}

// The methods that use a bucket's tree are safe for concurrent use. The race detector checks most of this.
func TestTreeMethodsRunConcurrently(t *testing.T) {
	f := newFixture(t)
	f.store.stats.Corrupt = 1
	f.put("omitted", strongRecord(1, "lost")).damage = missingKey
	ctx, bucket, root := t.Context(), &f.Trees.buckets[testBucket], slices.Values([]uint32{0})
	allowAbort := func(err error) {
		if err != nil && !errors.Is(err, errRebuildAborted) {
			t.Error(err)
		}
	}
	runTogether(testenv.ByTier[uint64](20, 500),
		func(i uint64) { f.Accept(f.acceptCall("s", i, "v")) },
		func(i uint64) { f.Prepare(f.acceptCall("promised", i, "")) },
		func(i uint64) {
			c := f.acceptCall("purged", i, "")
			f.Accept(c)
			_, _, err := f.PurgeRecords(testBucket, []sweep.Tombstone{{Hash: c.Hash, Key: c.Key, Ballot: c.Ballot}})
			allowAbort(err)
		},
		func(i uint64) {
			e := entryOf(fmt.Sprint("e", i), encode(causalWrite(1, i, "v")))
			f.InstallAll(testBucket, baseEpoch, []store.Entry{e})
		},
		func(uint64) { allowAbort(f.Trees.RebuildTree(ctx, testBucket)) },
		func(uint64) { allowAbort(f.Trees.RebuildTreeToDepth(ctx, testBucket, 4)) },
		func(uint64) { allowAbort(f.VerifyBucket(ctx, testBucket, new(VerifyCounters), noPause)) },
		func(uint64) {
			_ = f.ScanDatabases(testBucket, bucketHashes, rediskey.AllDatabases, new(scanResult).add)
		},
		func(uint64) { f.Trees.NeedsRebuild(testBucket) },
		func(uint64) { f.Trees.TreeInfo(testBucket) },
		func(uint64) { f.Trees.AppendDigests(nil, testBucket, 0, root) },
		func(uint64) { f.Trees.NamespaceUsage(everyBucket) },
		func(uint64) { f.DurableMinBallot(testBucket) },
		func(uint64) { f.CorruptBuckets() },
		func(uint64) { bucket.countListed(1) },
		func(i uint64) {
			f.setNamespaces([]topology.Namespace{eventualNamespace("e"), strongNamespace("s")}[:1+i%2]...)
			f.Trees.NamespaceBytes(nil)
		},
	)
	f.check()
}

// A tree can be discarded, reset and saved while other goroutines use it.
func TestTreeIsReplacedConcurrently(t *testing.T) {
	f := newFixture(t)
	bucket := &f.Trees.buckets[testBucket]
	runTogether(20,
		func(uint64) { bucket.invalidate() },
		func(uint64) { bucket.resetToEmpty(4, 3) },
		func(uint64) { bucket.tryDeepen(4, 4) },
		func(uint64) { bucket.applyPurge(&sweep.Tombstone{Hash: 1, Key: []byte("key")}) },
		func(uint64) { bucket.trackOmitted(hashSet{1: {}}) },
		func(uint64) { bucket.applyWrite(1, []byte("key"), &noRecord, &noRecord.Record, 0) },
		func(uint64) { bucket.countListed(1) },
		func(uint64) { f.markBucketCorrupt(testBucket) },
		func(uint64) { f.markRestored(f.call("s")) },
		func(uint64) { f.Trees.beginTreeCheck(testBucket) },
		func(uint64) { f.Trees.TreeInfo(testBucket) },
		func(uint64) { f.Checkpoint() },
	)
	f.checkSummary(testBucket)
}

// The other shared state of a replica is safe for concurrent use.
func TestSharedStateIsUsedConcurrently(t *testing.T) {
	f := newFixture(t)
	set, key := &f.Corrupt, []byte("key")
	runTogether(20,
		func(uint64) { set.markKey(1, key, 1) },
		func(uint64) { set.markKey(2, key, 1); set.clearKey(2, key) },
		func(uint64) { set.clearBucket(1) },
		func(uint64) { set.hasKey(1, key) },
		func(uint64) { set.checkReplaceable(&Call{Bucket: 1, Key: key}, store.ErrCorrupt) },
		func(uint64) { set.Keys() },
		func(uint64) { set.IsFull() },
		func(uint64) { f.CorruptBuckets() },
	)
	runTogether(20,
		func(i uint64) { f.crowded.add(CrowdedKey{Key: fmt.Sprint(i), digest: 1}) },
		func(uint64) { f.CrowdedKeys() },
	)
	var attached atomic.Int32
	attach := func(uint64) { f.AttachValue(f.call("s"), func(bool) { attached.Add(1) }) }
	runTogether(20, attach, attach, func(i uint64) {
		if i == 10 {
			f.StopBackgroundReads()
		}
	})
	install := new(BulkInstall)
	install.pending.Add(40)
	fail := func(uint64) { install.WriteDone(&store.Write{Err: errDisk}) }
	runTogether(20, fail, fail)
	if attached.Load() != 40 {
		t.Errorf("%d of 40 calls completed", attached.Load())
	}
}
