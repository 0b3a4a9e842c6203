package replica_test

import (
	"iter"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A scan can fail on a record that a write can still read: Head need not verify the value, and the
// disk store may have the record in its cache. The tree omits such a record, so a later change must
// not subtract it.
func TestTreeIsCorrectAfterOmittedRecordChanges(t *testing.T) {
	changes := map[string]func(*testing.T, *harness){
		"accept": func(t *testing.T, h *harness) { h.acceptWait(t, "k", ballot(2)) },
		"install": func(t *testing.T, h *harness) {
			c := h.call("k")
			c.Ballot, c.RecordEpoch, c.Item = ballot(2), c.Epoch, kv.Item{Value: []byte("v"), CAS: 2}
			if callAndWait(c, h.Install); c.Status != replica.OK || !c.Installed {
				t.Fatalf("%+v", c)
			}
		},
		"prepare": func(t *testing.T, h *harness) { // Rewrites the record with the same version
			c := h.call("k")
			c.Ballot = ballot(2)
			if callAndWait(c, h.Prepare); c.Status != replica.OK {
				t.Fatalf("%+v", c)
			}
		},
		"purge": func(t *testing.T, h *harness) {
			h.sweepAll(t, h.sweeper(0, true, new([]string)))
			if c := h.read(t, "k"); c.Found.Record.Ballot != 0 {
				t.Fatalf("the tombstone was not purged: %+v", c)
			}
		},
	}
	for name, change := range changes {
		t.Run(name+" after the rebuild", func(t *testing.T) {
			h, b, _ := openWithCorruptRecord(t)
			if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
			if tree := h.Trees.TreeInfo(b); !tree.Built || !tree.SkippedCorrupt || tree.Records != 0 {
				t.Fatalf("the tree does not omit the record: %+v", tree)
			}
			change(t, h)
			h.rebuildIfNeeded(t)
			h.checkTrees(t)
		})
		for i, scan := range []string{"first", "second"} {
			t.Run(name+" during the "+scan+" scan", func(t *testing.T) {
				h, b, e := openWithCorruptRecord(t)
				e.duringScan = map[int]func(){i: func() { change(t, h) }}
				// The second scan cannot account for the change, so that rebuild fails.
				err := h.Trees.RebuildTree(t.Context(), b)
				if built := h.Trees.TreeInfo(b).Built; built != (scan == "first") || built != (err == nil) {
					t.Fatalf("the rebuild returned %v, and built is %t", err, built)
				}
				h.rebuildIfNeeded(t)
				h.checkTrees(t)
			})
		}
	}
}

// A record that stays corrupt costs one extra scan in total. Writes to other keys keep the tree.
func TestOmittedRecordDoesNotRepeatScans(t *testing.T) {
	h, b, e := openWithCorruptRecord(t)
	for _, want := range []int{2, 3} {
		if err := h.Trees.RebuildTree(t.Context(), b); err != nil || e.scans != want {
			t.Fatalf("got %d scans and error %v, want %d scans", e.scans, err, want)
		}
	}
	for key := "other"; h.Trees.TreeInfo(b).Records == 0; key += "x" {
		h.acceptWait(t, key, ballot(1))
		if h.Trees.NeedsRebuild(b) {
			t.Fatalf("the write of %s invalidated the tree", key)
		}
	}
}

// openWithCorruptRecord returns a replica with one record: a tombstone for "k" in bucket b, which
// snapshots report as corrupt.
func openWithCorruptRecord(t *testing.T) (h *harness, b kv.Bucket, e *corruptScanEngine) {
	t.Helper()
	e = &corruptScanEngine{Engine: memoryEngine(t)}
	h = openOver(t, e)
	c := h.accept(t, "k", "", ballot(1), 0)
	if c.Status != replica.OK {
		t.Fatalf("%+v", c)
	}
	return h, c.Bucket, e
}

// corruptScanEngine reports "k" as corrupt in snapshots until it is rewritten. Other reads succeed.
type corruptScanEngine struct {
	store.Engine
	scans int
	// duringScan has functions that run after a snapshot was taken and before it is read. The index
	// is the number of earlier scans.
	duringScan map[int]func()
}

func (e *corruptScanEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	return corruptSnapshot{s, e}, err
}

type corruptSnapshot struct {
	store.Snapshot
	engine *corruptScanEngine
}

func (s corruptSnapshot) All() iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		if run := s.engine.duringScan[s.engine.scans]; run != nil {
			run()
		}
		s.engine.scans++
		for e, err := range s.Snapshot.All() {
			if string(e.Key) == "k" && e.Record.Promise == ballot(1) {
				e.Record, err = store.Record{}, store.ErrCorrupt
			}
			if !yield(e, err) {
				return
			}
		}
	}
}
