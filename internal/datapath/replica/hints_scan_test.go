package replica

import (
	"iter"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

type scanObserver struct {
	store.Engine
	onScan func()
}

func (e *scanObserver) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	e.onScan()
	return e.Engine.Scan(b)
}

func (e *scanObserver) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	e.onScan()
	return e.Engine.ScanRanges(b, ranges)
}

func (e *scanObserver) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

func TestHasHintsUntilScanEnds(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	engine, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	observer := &scanObserver{Engine: engine}
	hints := NewHints(observer, 1, func() *topology.View { return &top.View }, 1<<20)
	during := false
	observer.onScan = func() { during = hints.HasHints(0) }
	hints.RefreshHasHints(0)
	if !during || hints.HasHints(0) {
		t.Errorf("HasHints is %t during the scan and %t after it", during, hints.HasHints(0))
	}

	observer.Engine = unreadableEngine{engine}
	var counters VerifyCounters
	if err := hints.VerifyHints(0, &counters, func(int) error { return nil }); err != nil || counters.Corrupt.Load() != 1 {
		t.Errorf("the scrub found %d corrupt records: %v", counters.Corrupt.Load(), err)
	}
	if hints.RefreshHasHints(0); !hints.HasHints(0) {
		t.Error("an unreadable bucket counts as empty")
	}
}

type unreadableEngine struct{ store.Engine }

func (unreadableEngine) Scan(kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) { yield(store.Entry{}, store.ErrCorrupt) }
}
