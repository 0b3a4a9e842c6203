package disk

import (
	"bytes"
	"maps"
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
// range and hold pinned values. It writes a marker after the first key of each. Markers are small,
// and they let a compaction free space, so it writes them even if the store rejects all other writes.
func (r *reclaimer) markPinnedTables(from, to []byte) error {
	all, err := r.db.SSTables()
	if err != nil {
		return err
	}
	r.markers = r.markers.pruneMarkers(all)
	from = append([]byte{}, from...) // Pebble ignores a filter with a nil bound
	inRange, err := r.db.SSTables(pebble.WithKeyRangeFilter(from, to), pebble.WithProperties())
	if err != nil {
		return err
	}
	missing := r.markers.findMissingMarkers(inRange, from)
	if len(missing) == 0 {
		return nil
	}
	batch := r.db.NewBatch()
	for _, marker := range missing {
		if err := batch.Delete(marker, nil); err != nil {
			return err
		}
	}
	if err := r.commits.runExclusive(func() error { return r.commits.commitBatch(batch) }); err != nil {
		return err
	}
	maps.Copy(r.markers, missing)
	return nil
}

// markerSet holds the marker of each marked SSTable. A marker within an SSTable's bounds stays until
// a compaction rewrites that SSTable. A retried compaction therefore needs no second marker.
type markerSet map[pebble.TableNum][]byte

// pruneMarkers returns the markers of the SSTables in levels.
func (s markerSet) pruneMarkers(levels [][]pebble.SSTableInfo) markerSet {
	kept := markerSet{}
	for _, tables := range levels {
		for _, t := range tables {
			if marker, ok := s[t.FileNum]; ok {
				kept[t.FileNum] = marker
			}
		}
	}
	return kept
}

// findMissingMarkers returns a marker for each unmarked SSTable that starts at or after from and
// holds pinned values.
func (s markerSet) findMissingMarkers(levels [][]pebble.SSTableInfo, from []byte) markerSet {
	missing := markerSet{}
	for _, t := range slices.Concat(levels...) {
		if s[t.FileNum] == nil && t.Properties.SnapshotPinnedValueSize > 0 && bytes.Compare(t.Smallest.UserKey, from) >= 0 {
			missing[t.FileNum] = slices.Concat(t.Smallest.UserKey, markerPadding)
		}
	}
	return missing
}
