package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// drain makes node 1 leave the cluster. The epoch of testBucket stays the same.
func (f *fixture) drain() {
	f.changeTopology(func(next *topology.Topology) {
		next.Nodes[0].State = topology.Leaving
		for b := range next.ReplicaSets {
			next.ReplicaSets[b] = next.ReplicaSets[testBucket]
		}
	})
}

// A full hint store accepts only the delete of an item. A drained node accepts only the records of its own buckets.
func TestHintStoreAdmission(t *testing.T) {
	const maxBytes = 100
	for _, stored := range []string{"none", "item", "tombstone"} {
		for combination := range 16 {
			isFull, isDelete := hasBit(combination, 0), hasBit(combination, 1)
			isDrained, isFromDroppedBucket := hasBit(combination, 2), hasBit(combination, 3)
			t.Run(fmt.Sprintf("%s/%04b", stored, combination), func(t *testing.T) {
				f := newFixture(t)
				hints := f.becomeHintStore(maxBytes)
				hints.RefreshHasHints(testBucket)
				if stored != "none" {
					f.put("e", encode(causalWrite(1, 5, map[string]string{"item": "old"}[stored])))
				}
				f.store.stats.Bytes = maxBytes
				if isFull {
					f.store.stats.Bytes++
				}
				if isDrained {
					f.drain()
				}
				write := causalWrite(1, 9, map[bool]string{false: "new"}[isDelete])
				c := f.mergeCall("e", write, causal.MergeHandoff)
				c.Causal.IsFromDroppedBucket = isFromDroppedBucket
				switch isDone := hints.Merge(c); {
				case isFull && (!isDelete || stored != "item"):
					f.expect(c, isDone, Failed, store.ErrFull)
				case isDrained && !isFromDroppedBucket:
					f.expect(c, isDone, Failed, ErrDrained)
				default:
					f.expect(c, isDone, OK, nil)
				}
				isStored, hasHints := f.record("e").Record.Ballot == ballot(9), hints.HasHints(testBucket)
				if isStored != (c.Status == OK) || hasHints != isStored || hints.IsFull() != isFull {
					t.Errorf("stored: %t, has hints: %t, full: %t", isStored, hasHints, hints.IsFull())
				}
				if f.store.forcedSyncs > 0 {
					t.Error("the hint store forced an fsync")
				}
			})
		}
	}
}

func TestHintStoreIsFullWithItsDisk(t *testing.T) {
	f := newFixture(t)
	f.store.stats.Full = true
	if !f.becomeHintStore(100).IsFull() {
		t.Error("the hint store is not full")
	}
}

// A node can become drained at any point of a merge. If it then reports no hints, it must not store one.
func TestDrainedNodeReportsOrRejectsHint(t *testing.T) {
	for point, isReached := 1, true; isReached; point++ {
		f := newFixture(t)
		hints := f.becomeHintStore(100)
		hints.RefreshHasHints(testBucket)
		loads, isReported := 0, true
		f.onTopology = func() {
			if loads++; loads == point {
				f.drain()
				isReported = hints.HasHints(testBucket)
			}
		}
		c := f.mergeCall("e", causalWrite(1, 5, "old"), causal.MergeHandoff)
		hints.Merge(c)
		if c.Status == OK && !isReported {
			t.Errorf("drained at load %d of the topology: the hint is stored but not reported", point)
		}
		isReached = loads >= point
	}
}

// HasHints stays true if a hint arrives at any point of a refresh.
func TestRefreshSeesConcurrentHint(t *testing.T) {
	for _, order := range []string{"before", "admitted before", "during the scan"} {
		f := newFixture(t)
		hints := f.becomeHintStore(100)
		write := func() { f.merge("e", causalWrite(1, 5, "old")) }
		refresh := func() { hints.RefreshHasHints(testBucket) }
		switch order {
		case "before":
			write()
			refresh()
		case "admitted before":
			var refreshing sync.WaitGroup
			f.store.before("Write", func() { startAndYield(&refreshing, refresh) })
			write()
			refreshing.Wait()
		default:
			f.store.after("Scan", write)
			refresh()
		}
		if !hints.HasHints(testBucket) {
			t.Errorf("a hint that was written %s is not reported", order)
		}
	}
}

// The handoff and the scrub continue after a corrupt hint, but report any other error.
func TestHintScans(t *testing.T) {
	for _, scanErr := range []error{nil, errDisk} {
		f := newFixture(t)
		hints := f.becomeHintStore(100)
		f.put("e1", encode(causalWrite(1, 5, "old")))
		f.put("e2", encode(causalWrite(1, 5, "")))
		f.put("e3", encode(causalWrite(1, 5, "old"))).damage = corruptRecord
		f.put("s", strongRecord(5, "old"))
		f.store.fail("end of Scan", scanErr, scanErr)
		var names []string
		var lastErr error
		for e, err := range hints.EventualEntries(testBucket) {
			if lastErr = err; err == nil {
				names = append(names, nameOf(e.Key))
			} else if !errors.Is(err, scanErr) {
				t.Error(err)
			}
		}
		if slices.Sort(names); !slices.Equal(names, []string{"e1", "e2"}) || !errors.Is(lastErr, scanErr) {
			t.Errorf("got %q and %v, want two hints and %v", names, lastErr, scanErr)
		}

		var counters VerifyCounters
		errPause, want := errors.New("pause"), scanErr
		err := hints.VerifyHints(testBucket, &counters, func(int) error { return errPause })
		if scanErr == nil {
			want = errPause
		}
		if !errors.Is(err, want) || counters.Records.Load() < 4 || counters.Corrupt.Load() != 1 {
			t.Errorf("got %v, %d records and %d corrupt ones", err, counters.Records.Load(), counters.Corrupt.Load())
		}
		for _, err := range hints.EventualEntries(testBucket) {
			f.must(err)
			break // The iterator must stop
		}
	}
}

func TestHintStoreCountsNoUsage(t *testing.T) {
	f := newFixture(t)
	f.becomeHintStore(100).Trees.InitTreesIfEmpty()
	f.merge("e", causalWrite(1, 5, "old"))
	if usage, complete := f.Trees.NamespaceUsage(everyBucket); len(usage) > 0 || complete {
		t.Errorf("got %v (complete: %t)", usage, complete)
	}
}

func TestHintBatchLimits(t *testing.T) {
	var batch HintBatch
	for entryBytes, want := range map[int]int{2: maxBatchHints, maxBatchHintBytes / 4: 4} {
		e := store.Entry{Key: []byte("k"), Record: store.Record{CausalMeta: make([]byte, entryBytes-1)}}
		for !batch.IsFull() && len(batch.Entries) <= want {
			batch.Add(e)
		}
		if len(batch.Entries) != want {
			t.Errorf("the batch holds %d entries of %d bytes, want %d", len(batch.Entries), entryBytes, want)
		}
		batch.Reset()
	}
}
