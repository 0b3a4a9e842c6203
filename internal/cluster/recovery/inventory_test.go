package recovery

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// An inventory has equal digests for equal records, and covers the highest ballot of the records and the bounds.
func TestInventorySummarizesBuckets(t *testing.T) {
	n := newNode(t, 1, newTopology(t), state{Request: requestOf(1, 1)})
	scan := func(minBallot kv.Ballot, records ...store.Record) storeScan {
		engine := newEngine(t)
		must(t, engine.RaiseMinBallot(1, minBallot))
		for i, r := range records {
			put(t, engine, uint64(i), fmt.Sprint(i), r)
		}
		scan, err := n.scanStore(t.Context(), engine)
		must(t, err)
		return scan
	}
	value, promise := strongValue(5, 1, "value"), store.Record{Promise: ballot(9)}
	base := scan(0, value)
	if len(base.buckets) != 1 || base.counter != ballot(5).Counter() {
		t.Errorf("one record: got %+v", base)
	}
	if got := scan(0, value, promise); !maps.Equal(got.buckets, base.buckets) {
		t.Errorf("a promise changes the summaries from %v to %v", base.buckets, got.buckets)
	}
	if got := scan(0, strongValue(6, 1, "value")); maps.Equal(got.buckets, base.buckets) {
		t.Error("a newer record has the same digest")
	}
	if got := scan(ballot(7), value); got.counter != ballot(7).Counter() || got.buckets[1].MinBallot != ballot(7) {
		t.Errorf("an empty bucket with bounds: got %+v", got)
	}
}

// A node persists an inventory only of a store that it can read in full. It records each corrupt bucket before it
// changes that bucket, and changes nothing while it waits for the space for a rebuild.
func TestTakeInventory(t *testing.T) {
	const block, timeout = "", "deadline exceeded"
	lackSpace := func(n *testNode, _ *damagedStore) { n.space.Store(&Space{CopyShortfall: 1}) }
	failWrites := func(errs ...error) func(*testNode, *damagedStore) {
		return func(_ *testNode, s *damagedStore) { s.writeErrs = errs }
	}
	rebuildTo := func(keys ...string) func(*testNode, *damagedStore) {
		return func(n *testNode, s *damagedStore) {
			s.rebuilt = &damagedStore{Engine: s.Engine, t: n.t, corrupt: map[kv.Bucket][]string{0: keys}}
		}
	}
	for name, c := range map[string]struct {
		corrupt    []string
		setup      func(*testNode, *damagedStore)
		wantErr    string
		isRecorded bool // The journal lists bucket 0 as corrupt
	}{
		"intact":               {setup: lackSpace},
		"corrupt records":      {[]string{"a", "b"}, lackSpace, "", true},
		"block":                {[]string{block, "a"}, rebuildTo(), "", true},
		"block hides a record": {[]string{block}, rebuildTo("a"), "", true},
		"block returns":        {[]string{block}, rebuildTo(block), "still unreadable after a rebuild", true},
		"block without space":  {[]string{"a", block}, lackSpace, timeout, false},
		"full for a while":     {[]string{"a"}, failWrites(store.ErrFull, store.ErrFull), "", true},
		"full": {
			[]string{"a"}, failWrites(slices.Repeat([]error{store.ErrFull}, 9)...), timeout, true,
		},
		"write fails": {[]string{"a"}, failWrites(errInjected), errInjected.Error(), true},
		"journal fails": {
			[]string{"a"}, func(n *testNode, _ *damagedStore) { n.breakJournal() }, journalError, false,
		},
		"scan fails": {
			nil, func(_ *testNode, s *damagedStore) { s.scanErr = errInjected }, "read bucket 0", false,
		},
		"scan fails after them": {
			[]string{"a"}, func(_ *testNode, s *damagedStore) { s.scanErr = errInjected }, "read bucket 1", false,
		},
		"second scan fails": {[]string{block}, func(n *testNode, s *damagedStore) {
			n.cfg.MeasureSpace = func() *Space { // The node measures between the scans.
				s.scanErr = errInjected
				return nil
			}
		}, "read bucket 1", true},
		"rebuild fails": {
			[]string{block}, func(_ *testNode, s *damagedStore) { s.rebuildErr = errInjected },
			errInjected.Error(), true,
		},
		"rebuilt store fails": {[]string{block}, func(n *testNode, s *damagedStore) {
			rebuildTo(block)(n, s)
			s.rebuilt.scanErr = errInjected
		}, errInjected.Error(), true},
		"write conflicts": {[]string{"a"}, func(n *testNode, s *damagedStore) {
			rebuildTo()(n, s)
			s.writeErrs = []error{store.ErrConflict}
		}, "", true},
		"write to the first bucket fails": {[]string{"a"}, func(_ *testNode, s *damagedStore) {
			s.corrupt[1], s.writeErrs = []string{"b"}, []error{errInjected}
		}, errInjected.Error(), true},
		"directory is corrupt": {
			nil, func(n *testNode, _ *damagedStore) { corruptFile(n.t, sharedDir.PaxosFile()) }, "corrupt", false,
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			n := newNode(t, 1, newTopology(t), state{Request: requestOf(1, 1)}).saveTopology()
			st := newDamagedStore(t, slices.Clone(c.corrupt)...)
			put(t, st.Engine, 1, "intact", strongValue(5, 1, "value"))
			c.setup(n, st)
			ctx, cancel := context.WithTimeout(t.Context(), 5500*time.Millisecond)
			defer cancel()
			engine, err := n.takeInventory(ctx, st, st)
			checkError(t, err, c.wantErr)
			s := n.journal()
			isChanged, hasInventory := !slices.Equal(st.corrupt[0], c.corrupt), s.Inventory != nil
			if s.Corrupt.Has(0) != c.isRecorded || (isChanged && !c.isRecorded) || hasInventory != (err == nil) {
				t.Fatalf("the journal has %+v, and the corrupt keys are %q", s, st.corrupt[0])
			}
			if c.wantErr == timeout && isChanged {
				t.Error("the store was changed after the node had stopped")
			}
			if err != nil {
				return
			}
			if st.rebuilt != nil {
				st = st.rebuilt
				n.checkPhase("rebuilding the store")
			}
			if engine != store.Engine(st) || len(st.corrupt[0]) > 0 {
				t.Errorf("the corrupt keys %q remain, or the engine is outdated", st.corrupt[0])
			}
			inv := s.Inventory
			hasRecord := inv.Buckets[0] != disaster.Summary{} && inv.Counter == ballot(5).Counter()
			if !hasRecord || inv.Corrupt.Has(0) != c.isRecorded {
				t.Errorf("the inventory is %+v", inv)
			}
		})
	}
}

// A scan of a large store must end when the node stops, or when a report is due.
func TestScansEndWithContext(t *testing.T) {
	n, st := newNode(t, 1, nil, state{Request: requestOf(1, 1)}), newDamagedStore(t, "")
	put(t, st.Engine, 1, "intact", strongValue(5, 1, "value"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := n.scanStore(ctx, st)
	checkError(t, err, "context canceled")
	if hasUnreadableBlock(ctx, st, []kv.Bucket{0}) {
		t.Error("the search for an unreadable block has continued")
	}
}

func TestProgressEstimatesRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now().Add(-time.Minute)
		for done, want := range []string{"0 of 4 buckets", "1 of 4 buckets, about 3m0s left"} {
			if got := formatProgress("work", done, 4, start); got != "recovering: work: "+want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}
