package disk

import (
	"bytes"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction keeps a replaced value while an open snapshot can read it. Such a value is pinned.
// Pebble normally rewrites an SSTable in the last level only when a newer key overlaps it, even in a manual
// compaction. A store without writes could therefore keep its pinned values forever.

// A trigger is a Pebble tombstone whose only purpose is to overlap such an SSTable. Its key ends with
// triggerPadding, which is longer than any stored key, so a trigger deletes nothing.
var triggerPadding = make([]byte, 2*maxKeyLength)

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

// writeTriggers makes the next compaction of a key range rewrite the SSTables that start in the
// range and hold pinned values. It writes a trigger after the first key of each. Triggers are small,
// and they let a compaction free space, so it writes them even if the store rejects all other writes.
func (r *reclaimer) writeTriggers(from, to []byte) error {
	all, err := r.db.SSTables()
	if err != nil {
		return err
	}
	r.triggers = r.triggers.pruneTriggers(all)
	from = append([]byte{}, from...) // Pebble ignores a filter with a nil bound
	inRange, err := r.db.SSTables(pebble.WithKeyRangeFilter(from, to), pebble.WithProperties())
	if err != nil {
		return err
	}
	missing := r.triggers.findMissingTriggers(inRange, from)
	if len(missing) == 0 {
		return nil
	}
	batch := r.db.newBatch()
	for _, trigger := range missing {
		batch.delete(trigger)
	}
	if err := r.commits.runExclusive(func() error { return r.commits.commitBatch(batch) }); err != nil {
		return err
	}
	maps.Copy(r.triggers, missing)
	return nil
}

// triggerSet holds the trigger of each SSTable that has one. A trigger within an SSTable's bounds stays until
// a compaction rewrites that SSTable. A retried compaction therefore needs no second trigger.
type triggerSet map[pebble.TableNum][]byte

// pruneTriggers returns the triggers of the SSTables in levels.
func (s triggerSet) pruneTriggers(levels [][]pebble.SSTableInfo) triggerSet {
	remaining := triggerSet{}
	for _, tables := range levels {
		for _, t := range tables {
			if trigger, ok := s[t.FileNum]; ok {
				remaining[t.FileNum] = trigger
			}
		}
	}
	return remaining
}

// findMissingTriggers returns a trigger for each SSTable that starts at or after from, holds pinned
// values and has no trigger yet.
func (s triggerSet) findMissingTriggers(levels [][]pebble.SSTableInfo, from []byte) triggerSet {
	missing := triggerSet{}
	for _, t := range slices.Concat(levels...) {
		if s[t.FileNum] == nil && t.Properties.SnapshotPinnedValueSize > 0 &&
			bytes.Compare(t.Smallest.UserKey, from) >= 0 {
			missing[t.FileNum] = slices.Concat(t.Smallest.UserKey, triggerPadding)
		}
	}
	return missing
}
