package router

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

func newTestGate(t *testing.T, roundTrip time.Duration) *BulkGate {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return NewBulkGate(1, func() *topology.Topology { return &top }, func(unkai.NodeID) time.Duration { return roundTrip })
}

// runSets passes n sets through g, and returns the length of each slice. A slice takes the given time.
func runSets(g *BulkGate, n, size int, took time.Duration) (lengths []int) {
	b := &unkai.Batch{Ops: slices.Repeat([]unkai.Op{{Kind: unkai.Set, Key: []byte("k"), Value: make([]byte, size)}}, n)}
	g.runBatch(b, func(b *unkai.Batch) {
		lengths = append(lengths, len(b.Ops)-len(b.Results))
		time.Sleep(took)
		b.Results = make([]unkai.Result, len(b.Ops))
	})
	return lengths
}

func TestLargeWritesRunInSlicesOnlyBesideSmallRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTestGate(t, time.Millisecond)
		check := func(name string, got []int, want ...int) {
			t.Helper()
			if !slices.Equal(got, want) {
				t.Errorf("%s: got slices %v, want %v", name, got, want)
			}
		}
		check("alone", runSets(g, 3, 100_000, 0), 3)
		check("small values", runSets(g, 128, 4000, 0), 128)
		check("after small values", runSets(g, 3, 100_000, 0), 1, 1, 1)
		check("medium values", runSets(g, 10, 16_000, 0), 8, 2)
		check("slow replicas", runSets(g, 10, 100_000, maxGateDelay*2/3), 1, 1, 8)
		time.Sleep(smallRequestMemory)
		check("alone again", runSets(g, 3, 100_000, 0), 3)
		g = newTestGate(t, 60*time.Millisecond)
		g.RecordSmallRequest()
		check("distant replicas", runSets(g, 3, 100_000, 0), 3)
	})
}

func TestStalledSliceDelaysOnlyBulkWritersAndBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, start := newTestGate(t, 0), time.Now()
		g.RecordSmallRequest()
		var stalled sync.WaitGroup
		defer stalled.Wait()
		stalled.Go(func() { runSets(g, 2, 100_000, time.Minute) })
		synctest.Wait()
		runSets(g, 1, 1000, 0)
		runSets(g, 1, 1<<20, 0)
		if waited := time.Since(start); waited != 0 {
			t.Errorf("single writes waited for %v", waited)
		}
		runSets(g, 2, 100_000, 0)
		if waited := time.Since(start); waited != maxGateDelay {
			t.Errorf("a bulk writer waited for %v, want %v", waited, maxGateDelay)
		}
	})
}
