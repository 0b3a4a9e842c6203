package disk

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction keeps a replaced value while an open snapshot can read it. Such a value is pinned.
// Pebble rewrites an SSTable in the last level only when a newer key overlaps it, even in a manual
// compaction. A store without writes would therefore keep its pinned values forever.

// markerPadding is longer than any stored key. A marker is a tombstone for a key that ends with it,
// so a marker deletes nothing.
var markerPadding = make([]byte, 2*maxKeyLength)

// pinnedCounter tracks when pinned values become garbage. Only the space monitor uses it.
type pinnedCounter struct {
	oldestSnapshot pebble.SeqNum
	reported       uint64 // The part of Pebble's total of pinned bytes that takeReleased has returned
}

// takeReleased returns 0 until the oldest snapshot closes, and then the newly pinned bytes. That is
// a high estimate: Pebble counts a value in each compaction, and a newer snapshot may still need it.
func (c *pinnedCounter) takeReleased(m *pebble.Metrics) int64 {
	now := &m.Snapshots
	if now.Count > 0 && now.EarliestSeqNum == c.oldestSnapshot {
		return 0
	}
	released := now.PinnedSize - c.reported
	*c = pinnedCounter{oldestSnapshot: now.EarliestSeqNum, reported: now.PinnedSize}
	return int64(released)
}

// markPinnedTables makes the next compaction of a key range rewrite the SSTables that start in the
// range and hold pinned values. It writes a marker after the first key of each. Markers are small
// and free space, so it writes each one once even if the store rejects all other writes.
func (e *Engine) markPinnedTables(from, to []byte) error {
	from = append([]byte{}, from...) // Pebble ignores a filter with a nil bound
	levels, err := e.db.SSTables(pebble.WithKeyRangeFilter(from, to), pebble.WithProperties())
	if err != nil {
		return err
	}
	batch := e.db.NewBatch()
	for _, marker := range chooseMarkers(levels, from, e.space.rejectAll.Load()) {
		if err := batch.Delete(marker, nil); err != nil {
			return err
		}
	}
	if batch.Empty() {
		return batch.Close()
	}
	return e.runExclusive(func() error { return e.commitBatch(batch) })
}

// chooseMarkers returns a marker for each SSTable that starts at or after from and holds pinned
// values. With skipCovered, it omits a marker within the bounds of another SSTable at the same or a
// higher level. Otherwise each retry of a compaction that lacks space would flush the marker again.
func chooseMarkers(levels [][]pebble.SSTableInfo, from []byte, skipCovered bool) (markers [][]byte) {
	var above []pebble.SSTableInfo
	for _, tables := range levels {
		above = append(above, tables...)
		for _, t := range tables {
			if t.Properties.SnapshotPinnedValueSize == 0 || bytes.Compare(t.Smallest.UserKey, from) < 0 {
				continue
			}
			marker := slices.Concat(t.Smallest.UserKey, markerPadding)
			coversMarker := func(other pebble.SSTableInfo) bool {
				return other.FileNum != t.FileNum &&
					bytes.Compare(other.Smallest.UserKey, marker) <= 0 && bytes.Compare(marker, other.Largest.UserKey) <= 0
			}
			if !skipCovered || !slices.ContainsFunc(above, coversMarker) {
				markers = append(markers, marker)
			}
		}
	}
	return markers
}
