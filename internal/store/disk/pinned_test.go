package disk

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"unkai/internal/test/testenv"
)

// pinValues runs change while a snapshot is open, and compacts the old and new versions into the
// last level. It closes the snapshot after the store has tried to reclaim the old versions.
func (s *blobStore) pinValues(change func()) {
	s.t.Helper()
	view, err := s.e.Snapshot(0)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = view.Close() }() // Closing a snapshot cannot fail
	change()
	s.compactAll()
	s.awaitSamples()
	eventually(s.t, func() error {
		if s.e.db.isReclaiming.Load() {
			return errors.New("a pass is still running")
		}
		return nil
	})
}

// Values that were deleted during a scan are freed after the scan, without another write.
func TestIdleStoreReclaimsPinnedValues(t *testing.T) {
	testenv.SkipIfShort(t)
	forEachLayout(t, func(t *testing.T, s *blobStore) {
		s.pinValues(func() { s.deleteKeys(numberedKeys(400, 4000, 1)) })
		s.awaitDataSize(1500 << 10)
		s.expectIntact()
		checkCounts(t, s.e)
	})
}

// A full store accepts writes again, although a scan was open during the deletes.
func TestFullStoreReclaimsPinnedValues(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openFullBlobStore(t)
	s.pinValues(func() { s.deleteKeys(numberedKeys(0, 14_000, 2)) })
	s.awaitFull(false)
	s.expectIntact()
}

// Each SSTable with pinned values gets exactly one trigger. On an exhausted disk, a compaction can
// fail forever, and its retries must not write more.
func TestEachPinnedTableGetsOneTrigger(t *testing.T) {
	newTable := func(num pebble.TableNum, smallest, largest string, pinnedBytes uint64) (table pebble.SSTableInfo) {
		table.FileNum, table.Smallest.UserKey, table.Largest.UserKey = num, []byte(smallest), []byte(largest)
		table.Properties = &sstable.Properties{SnapshotPinnedValueSize: pinnedBytes}
		return table
	}
	expectTables := func(what string, got triggerSet, want ...pebble.TableNum) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(got)); !slices.Equal(got, want) {
			t.Errorf("%s: got triggers for SSTables %v, want %v", what, got, want)
		}
	}
	levels := make([][]pebble.SSTableInfo, bottomLevel+1)
	// The bounds of this SSTable span the others, but a compaction may split it between them.
	levels[0] = []pebble.SSTableInfo{newTable(4, "0", "z", 0)}
	levels[bottomLevel] = []pebble.SSTableInfo{newTable(1, "a", "b", 1000), newTable(2, "c", "d", 0), newTable(3, "e", "f", 1000)}

	expectTables("later range", triggerSet{}.findMissingTriggers(levels, []byte("b")), 3)
	triggers := triggerSet{}.findMissingTriggers(levels, nil)
	expectTables("first attempt", triggers, 1, 3)
	expectTables("retry", triggers.pruneTriggers(levels).findMissingTriggers(levels, nil))

	levels[bottomLevel][0] = newTable(5, "a", "b", 1000) // A snapshot still pins the values
	triggers = triggers.pruneTriggers(levels)
	expectTables("kept after a compaction", triggers, 3)
	expectTables("missing after a compaction", triggers.findMissingTriggers(levels, nil), 5)
}
