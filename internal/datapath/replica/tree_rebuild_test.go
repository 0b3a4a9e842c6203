package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/core/merkle"
	"unkai/internal/store"
)

// shallowRecords is the number of records at which a tree of the minimum depth becomes shallow.
const shallowRecords = 160

func (f *fixture) seedMany(n int, value string) {
	for i := range n {
		f.seed(fmt.Sprint("s", i), strongRecord(5, value))
	}
}

// A failed rebuild releases its snapshot, unblocks purges and keeps the old tree. The next rebuild succeeds.
func TestRebuildReportsStoreErrors(t *testing.T) {
	for _, method := range []string{"Snapshot", "All", "Close"} {
		for scan := range 2 { // A corrupt record causes a second scan
			t.Run(fmt.Sprint(method, scan), func(t *testing.T) {
				f := newFixture(t)
				f.accept("s", 5, "old")
				f.seed("corrupt", strongRecord(5, "lost"))
				f.record("corrupt").damage = corruptRecord
				f.store.fail(method, append(make([]error, scan), errDisk)...)
				if err := f.Trees.RebuildTree(t.Context(), testBucket); !errors.Is(err, errDisk) {
					t.Errorf("got %v, want the store's error", err)
				}
				f.accept("s", 9, "new")
				f.check()
				f.rebuild()
				f.check()
				f.expectMarked("corrupt")
			})
		}
	}
}

// A rebuild omits a corrupt record. It marks the key if that is known, and reports the bucket in any case.
func TestRebuildOmitsCorruptRecords(t *testing.T) {
	for _, damage := range []damage{corruptValue, corruptRecord, garbledKey, missingKey} {
		f := newFixture(t)
		f.accept("s", 5, "old")
		f.put("corrupt", strongRecord(5, "lost")).damage = damage
		f.store.stats.Corrupt = 1
		f.rebuild()
		info, isMarked := f.Trees.TreeInfo(testBucket), f.Corrupt.Count() > 0
		if !info.SkippedCorrupt || isMarked != (damage < garbledKey) || len(f.CorruptBuckets()) != 1 {
			t.Errorf("damage %d: got %+v and the buckets %v; marked: %t", damage, info, f.CorruptBuckets(), isMarked)
		}
		f.check()
	}
}

// The change of an omitted record invalidates the tree once. A later write of the key must not abort the rebuild.
func TestRebuildSucceedsAfterOmittedRecordIsReplaced(t *testing.T) {
	for _, damage := range []damage{corruptButCached, corruptRecord} {
		f := newFixture(t)
		f.put("s", strongRecord(5, "lost")).damage = damage
		f.rebuild()
		f.setReplicas(1)
		f.accept("s", 7, "new")
		f.check()
		f.store.before("All", func() { f.accept("s", 9, "newer") })
		f.rebuild()
		f.check()
	}
}

// A record that becomes corrupt between the two scans is omitted too, so its change must not be subtracted.
func TestRebuildTracksRecordThatSecondScanOmits(t *testing.T) {
	f := newFixture(t)
	f.accept("s", 5, "old")
	f.put("corrupt", strongRecord(5, "lost")).damage = corruptRecord
	f.store.after("Close", func() { f.record("s").damage = corruptButCached })
	f.rebuild()
	f.accept("s", 9, "new")
	f.check()
}

func TestRebuildCountsWriteAfterItsScan(t *testing.T) {
	f := newFixture(t)
	f.store.after("Close", func() {
		f.onTopology = func() {
			f.onTopology = nil
			f.accept("s", 5, "old")
		}
	})
	f.rebuild()
	f.expectStored("s", oldState)
	f.check()
}

// The first tree of a bucket has the depth for an average bucket. It corrects nothing.
func TestFirstRebuildEstimatesDepth(t *testing.T) {
	f := newFixture(t)
	f.seedMany(shallowRecords, "")
	f.restart()
	f.rebuild()
	if info := f.Trees.TreeInfo(testBucket); info.Depth != merkle.MinDepth || f.TreeCorrections(testBucket) > 0 {
		t.Errorf("got the tree %+v and %d corrections", info, f.TreeCorrections(testBucket))
	}
}

// A dropped bucket has no omitted records, and a purge that overlaps the drop leaves no wrong tree.
func TestDropResetsRebuildState(t *testing.T) {
	f := newFixture(t)
	drop := func() {
		f.setReplicas(2)
		f.must(f.Drop(testBucket, f.route().ChangedEpoch))
		f.setReplicas(1)
	}
	f.seedCorrupt("s")
	f.rebuild()
	drop()
	f.accept("s", 5, "new")
	if info := f.Trees.TreeInfo(testBucket); !info.Built || info.SkippedCorrupt {
		t.Errorf("got the tree %+v", info)
	}
	f.duringPurge(drop)
	f.check()

	for _, point := range []string{"after Snapshot", "All"} {
		f.accept("s", 9, "old")
		f.store.before(point, drop)
		if err := f.Trees.RebuildTree(t.Context(), testBucket); !errors.Is(err, errRebuildAborted) {
			t.Errorf("a drop at %q: got %v", point, err)
		}
		f.check()
	}
}

// A rebuild takes its snapshot only after the running purges, unless it is canceled. No purge starts in between.
func TestRebuildWaitsForPurges(t *testing.T) {
	for _, want := range []error{nil, context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			f, result := newFixture(t), make(chan error, 1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			f.duringPurge(func() {
				go func() { result <- f.Trees.RebuildTree(ctx, testBucket) }()
				synctest.Sleep(10 * purgePollInterval)
				f.rebuild() // Returns at once, because one is running
				if _, started, _ := f.PurgeRecords(testBucket, nil); started || f.store.calls["Snapshot"] > 0 {
					t.Errorf("a purge started: %t; snapshots: %d", started, f.store.calls["Snapshot"])
				}
				if want != nil {
					cancel()
					synctest.Wait()
				}
			})
			if err := <-result; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			f.check()
		})
	}
}

// A write can be in the snapshot before it has reached the tree.
func TestRebuildCountsRunningWriteOnce(t *testing.T) {
	f := newFixture(t)
	var rebuilding sync.WaitGroup
	f.store.after("Write", func() { startAndYield(&rebuilding, f.rebuild) })
	f.accept("s", 5, "old")
	rebuilding.Wait()
	f.check()
}

func TestRebuildOfLargeBucketCanBeCanceled(t *testing.T) {
	f := newFixture(t)
	f.seedMany(recordsPerCancelCheck, "")
	ctx, cancel := context.WithCancel(t.Context())
	f.store.before("All", cancel)
	if err := f.Trees.RebuildTree(ctx, testBucket); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if !f.Trees.NeedsRebuild(testBucket) {
		t.Error("the rebuild of the shallow tree is not retried")
	}
	f.rebuild()
	f.check()
}

// A tree gets the requested depth. That needs a scan only if the tree is not built, or has records and fewer levels.
func TestRebuildTreeToDepth(t *testing.T) {
	for _, state := range []string{"not built", "empty", "filled"} {
		for _, depth := range []int{4, 5, 6} {
			f := newFixture(t)
			f.must(f.Trees.RebuildTreeToDepth(t.Context(), testBucket, 5))
			if state != "empty" {
				f.accept("s", 5, "old")
			}
			if state == "not built" {
				f.restart()
			}
			f.must(f.Trees.RebuildTreeToDepth(t.Context(), testBucket, depth))
			info, isScanned := f.Trees.TreeInfo(testBucket), f.store.calls["Snapshot"] > 0
			isShrunk := state != "not built" && info.Depth < 5
			if info.Depth < depth || isShrunk || isScanned != (state == "not built" || state == "filled" && depth > 5) {
				t.Errorf("%s, depth %d: got %+v; scanned: %t", state, depth, info, isScanned)
			}
			f.check()
		}
	}
}

// EnsureTree scans only a bucket whose tree is not built, or is shallow and lacks the depth.
func TestEnsureTree(t *testing.T) {
	for _, test := range []struct {
		records, minDepth int
		isBuilt, scans    bool
	}{
		{1, merkle.MinDepth, false, true},
		{shallowRecords - 1, merkle.MaxDepth, true, false},
		{shallowRecords, merkle.MinDepth, true, false},
		{shallowRecords, merkle.MinDepth + 1, true, true},
	} {
		f := newFixture(t)
		f.seedMany(test.records, "")
		if !test.isBuilt {
			f.restart()
		}
		f.store.fail("Snapshot", errDisk)
		if err := f.Trees.EnsureTree(t.Context(), testBucket, test.minDepth); errors.Is(err, errDisk) != test.scans {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

// A tree follows the size of its bucket. It grows once repair has listed the bucket, and shrinks without a scan.
func TestTreeDepthFollowsBucket(t *testing.T) {
	f := newFixture(t)
	listAll := func() {
		f.must(f.ScanSubtrees(testBucket, 0, map[uint32]struct{}{0: {}}, func(*store.Entry) bool { return true }))
	}
	expect := func(depth int, needsRebuild bool) {
		t.Helper()
		got := f.Trees.NeedsRebuild(testBucket)
		if info := f.Trees.TreeInfo(testBucket); got != needsRebuild || info.Depth != depth {
			t.Fatalf("got %+v, want depth %d; needs a rebuild: %t", info, depth, got)
		}
		f.check()
	}
	f.seedMany(shallowRecords-1, "")
	listAll()
	f.accept("s", 5, "old")
	expect(merkle.MinDepth, false)
	listAll()
	expect(merkle.MinDepth, true)
	f.rebuild()
	expect(merkle.MinDepth+2, false)
	for i := range shallowRecords - 1 {
		f.purge(fmt.Sprint("s", i))
	}
	expect(merkle.MinDepth, false)
}

// Another node chooses the levels and nodes.
func TestAppendDigestsRejectsMissingNodes(t *testing.T) {
	f := newFixture(t)
	for _, isBuilt := range []bool{true, false} {
		for level := range merkle.MinDepth + 2 {
			for _, node := range []uint32{1<<level - 1, 1 << level} {
				_, ok := f.Trees.AppendDigests(nil, testBucket, level, slices.Values([]uint32{node}))
				if want := isBuilt && level <= merkle.MinDepth && node < 1<<level; ok != want {
					t.Errorf("built: %t, node %d of level %d: got %t", isBuilt, node, level, ok)
				}
			}
		}
		f.restart()
	}
}
