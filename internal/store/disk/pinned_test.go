package disk

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"unkai/internal/testenv"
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
		if s.e.reclaim.isWorking.Load() {
			return errors.New("a pass is still running")
		}
		return nil
	})
}

// Values that were deleted during a scan are freed after the scan, without another write.
func TestIdleStoreReclaimsPinnedValues(t *testing.T) {
	forEachLayout(t, func(t *testing.T, s *blobStore) {
		s.pinValues(func() { s.deleteKeys(numberedKeys(400, 4000, 1)) })
		s.awaitDataSize(1500 << 10)
		s.expectIntact()
		checkCounts(t, s.e)
	})
}

// A full store accepts writes again, although a scan was open during the deletes.
func TestFullStoreReclaimsPinnedValues(t *testing.T) {
	testenv.SkipIfReduced(t)
	s := openFullBlobStore(t)
	s.pinValues(func() { s.deleteKeys(numberedKeys(0, 14_000, 2)) })
	s.awaitFull(false)
	s.expectIntact()
}

// On an exhausted disk, a compaction can fail forever. Its retries must not write more markers.
func TestMarkersAreNotRepeatedOnExhaustedDisk(t *testing.T) {
	var last pebble.SSTableInfo
	newTable := func(smallest, largest []byte, pinnedBytes uint64) pebble.SSTableInfo {
		last.FileNum++
		last.Smallest.UserKey, last.Largest.UserKey = smallest, largest
		last.Properties = &sstable.Properties{SnapshotPinnedValueSize: pinnedBytes}
		return last
	}
	levels := make([][]pebble.SSTableInfo, bottomLevel+1)
	levels[bottomLevel] = []pebble.SSTableInfo{
		newTable([]byte("a"), []byte("b"), 1000),
		newTable([]byte("c"), []byte("d"), 0),
		newTable([]byte("e"), []byte("f"), 1000),
	}
	markers := chooseMarkers(levels, nil, true)
	if len(markers) != 2 {
		t.Fatalf("got %d markers for 2 SSTables with pinned values", len(markers))
	}
	for i, marker := range markers {
		levels[0] = append(levels[0], newTable(marker, marker, 0))
		if got, want := len(chooseMarkers(levels, nil, true)), len(markers)-i-1; got != want {
			t.Errorf("got %d markers after flushing %d, want %d", got, i+1, want)
		}
	}
}
