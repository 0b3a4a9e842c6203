package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/merkle"
	"unkai/internal/store"
)

func noPause(int) error { return nil }

// verify scrubs testBucket, and reports whether that has rebuilt its tree.
func (f *fixture) verify() (counters *VerifyCounters, isRebuilt bool) {
	counters, snapshots := new(VerifyCounters), f.store.calls["Snapshot"]
	if err := f.VerifyBucket(f.t.Context(), testBucket, counters, noPause); err != nil {
		f.t.Error(err)
	}
	return counters, f.store.calls["Snapshot"] > snapshots
}

// The scrub finds an error in the tree or in any one counter, however many writes have preceded it.
func TestScrubFindsEachKindOfMismatch(t *testing.T) {
	for name, spoil := range map[string]func(*tree){
		"nothing":    func(*tree) {},
		"tree":       func(t *tree) { t.digests.Update(1, ballot(1), ballot(2)) },
		"bytes":      func(t *tree) { t.usage.layout.ledgers[0].counters[testBucket].Bytes++ },
		"keys":       func(t *tree) { t.usage.layout.ledgers[0].counters[testBucket].Keys-- },
		"siblings":   func(t *tree) { t.usage.layout.ledgers[1].counters[testBucket].Siblings++ },
		"tombstones": func(t *tree) { t.usage.layout.ledgers[1].counters[testBucket].tombstoneBytes++ },
	} {
		for _, failsRebuild := range []bool{false, true} {
			f := newFixture(t)
			f.accept("s", 5, "old")
			f.merge("e", concurrentWrites(2, 5, "old"))
			spoil(&f.Trees.buckets[testBucket])
			isWrong := name != "nothing"
			if failsRebuild {
				f.store.fail("Snapshot", errDisk)
				err := f.VerifyBucket(t.Context(), testBucket, new(VerifyCounters), noPause)
				if (err != nil) != isWrong {
					t.Errorf("%s: got %v", name, err)
				}
			}
			counters, isRebuilt := f.verify()
			n, records := counters.Mismatches.Load(), counters.Records.Load()
			if (n == 1) != isWrong || isRebuilt != isWrong || records != 2 {
				t.Errorf("%s: got %d mismatches in %d records; rebuilt: %t", name, n, records, isRebuilt)
			}
			f.check()
		}
	}
}

// A change during a scrub is no reason for a rebuild.
func TestScrubToleratesConcurrentChanges(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"write":     func(f *fixture) { f.accept("s2", 5, "new"); f.merge("e", concurrentWrites(2, 5, "new")) },
		"delete":    func(f *fixture) { f.accept("s", 9, "") },
		"namespace": func(f *fixture) { f.setNamespaces(strongNamespace("s")); f.Trees.NamespaceBytes(nil) },
		"deepening": func(f *fixture) { f.must(f.Trees.RebuildTreeToDepth(f.t.Context(), testBucket, 7)) },
		"shrinking": func(f *fixture) { f.Trees.NeedsRebuild(testBucket) },
		"restoration": func(f *fixture) {
			f.record("s").damage = corruptRecord
			f.checkRecord("s")
			f.setReplicas(1)
			f.accept("s", 9, "new")
		},
	} {
		for _, point := range []string{"Scan", "after Scan"} {
			f := newFixture(t)
			f.must(f.Trees.RebuildTreeToDepth(t.Context(), testBucket, 6))
			f.accept("s", 5, "old")
			f.store.before(point, func() {
				change(f)
				f.store.fail("Snapshot", fmt.Errorf("%s at %q caused a rebuild", name, point))
			})
			f.verify()
			f.check()
		}
	}

	f := newFixture(t)
	f.store.fail("Snapshot", errors.New("a running change caused a rebuild"))
	f.duringPurge(func() { f.verify() })
	var scrubbing sync.WaitGroup
	f.store.after("Write", func() {
		startAndYield(&scrubbing, func() {
			if err := f.VerifyBucket(t.Context(), testBucket, new(VerifyCounters), noPause); err != nil {
				t.Error(err)
			}
		})
	})
	f.accept("s", 5, "old")
	scrubbing.Wait()
	f.restart() // A tree that is not built cannot be checked
	f.verify()
}

// The scrub marks a corrupt key. If it cannot, it invalidates the tree, so that repair finds the record missing.
func TestScrubReportsCorruptRecords(t *testing.T) {
	for _, test := range []struct {
		damage          damage
		records, marked int
	}{
		{corruptValue, 1, 1},
		{corruptRecord, maxScrubSuspects, maxScrubSuspects},
		{corruptRecord, maxScrubSuspects + 1, maxScrubSuspects},
		{garbledKey, 1, 0},
		{missingKey, 1, 0},
	} {
		f := newFixture(t)
		f.seedMany(test.records, "lost")
		for _, r := range f.store.records {
			r.damage = test.damage
		}
		counters, isRebuilt := f.verify()
		found, marked := int(counters.Corrupt.Load()), int(f.Corrupt.Count())
		isBuilt := f.Trees.TreeInfo(testBucket).Built
		if found != test.records || marked != test.marked || isBuilt != (marked == found) || isRebuilt {
			t.Errorf("%+v: found %d, marked %d; built: %t, rebuilt: %t", test, found, marked, isBuilt, isRebuilt)
		}
	}
}

// The scrub pauses after each chunk and at the end. It stops at the first error of a pause, the store or its context.
func TestScrubPausesAndStops(t *testing.T) {
	f := newFixture(t)
	key, _ := keyOf("s")
	f.accept("s", 5, strings.Repeat("v", VerifyChunkBytes-len(key)-store.MaxRecordOverhead))
	for failing := 1; failing <= 3; failing++ {
		pauses, bytes := 0, 0
		err := f.VerifyBucket(t.Context(), testBucket, new(VerifyCounters), func(n int) error {
			pauses, bytes = pauses+1, bytes+n
			return map[int]error{failing: errDisk}[pauses]
		})
		if pauses != min(failing, 2) || bytes != VerifyChunkBytes || (err != nil) != (failing <= 2) {
			t.Errorf("pause %d fails: got %d pauses for %d bytes: %v", failing, pauses, bytes, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f.store.fail("end of Scan", errDisk)
	for _, want := range []error{errDisk, context.Canceled} {
		if err := f.VerifyBucket(ctx, testBucket, new(VerifyCounters), noPause); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	f.setReplicas(2)
	if counters, _ := f.verify(); counters.Records.Load() > 0 {
		t.Error("the scrub has read another node's bucket")
	}
}

// Only a tree that is compared with another replica's needs more levels.
func TestScrubDeepensShallowTreeOfReplicatedBucket(t *testing.T) {
	f := newFixture(t)
	f.seedMany(shallowRecords, "")
	for i, want := range []bool{false, true, false} {
		if _, isRebuilt := f.verify(); isRebuilt != want {
			t.Errorf("scrub %d: rebuilt: %t", i, isRebuilt)
		}
		f.setReplicas(1, 2)
	}
	if info := f.Trees.TreeInfo(testBucket); info.Depth == merkle.MinDepth {
		t.Errorf("got the tree %+v", info)
	}
}

// A crash can cancel the scan that a flushed record had scheduled.
func TestScrubSchedulesScanForFlushedRecord(t *testing.T) {
	f := newFixture(t)
	f.flush()
	f.restart()
	f.put("s", strongRecord(5, "old"))
	if f.verify(); f.pendingScans() != 1 {
		t.Errorf("%d buckets need a scan, want 1", f.pendingScans())
	}
}
