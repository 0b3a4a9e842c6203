package disk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// This file repairs the due index. A backfill reads all records of a bucket and adds their entries. It is needed
// after release 0.2.0 or earlier has opened the store, and after corruption. An orphan is an entry that does not
// match its record.

// dueState is the stored state of the due index: an 8-byte generation, a 4-byte bucket count, a
// 4-byte epoch and a checksum.
//
// Every release advances the store's generation when it starts, but only a release that maintains
// the index copies the generation here. A difference shows that the index is out of date.
type dueState struct {
	generation uint64   // Of the store; see Engine.Generation
	backfilled int64    // The buckets below this one have all their entries
	sweptEpoch kv.Epoch // No record remains that a flush or a mode change up to this epoch has hidden
}

var dueStateKey = layout.MetaKey("due")

const (
	dueStateSize = 8 + 4 + 4
	// Other writes wait for each of these two kinds of batch, so both are limited.
	dueBackfillBatch = 4 << 10 // Entries per batch
	staleDueBatch    = 16      // Records that the committer reads between two commit groups
	// minDueResetInterval limits the rebuilds of an index whose corrupt block cannot be removed.
	minDueResetInterval = time.Hour
)

func (x *dueIndex) currentDueState() dueState {
	return dueState{x.commits.generation.Load(), x.backfilled.Load(), x.SweptEpoch()}
}

// commitWithDueState commits a batch together with a new state, which includes the generation. It
// must run in runExclusive or in Open.
func (x *dueIndex) commitWithDueState(batch *writeBatch, s dueState) error {
	v := binary.LittleEndian.AppendUint64(nil, s.generation)
	v = binary.LittleEndian.AppendUint32(v, uint32(s.backfilled))
	v = binary.LittleEndian.AppendUint32(v, uint32(s.sweptEpoch))
	batch.set(dueStateKey, layout.AppendChecksum(dueStateKey, v))
	if err := x.commits.commitBatch(batch); err != nil {
		return err
	}
	x.commits.generation.Store(s.generation)
	x.backfilled.Store(s.backfilled)
	x.sweptEpoch.Store(uint32(s.sweptEpoch))
	return nil
}

// readDueState returns the stored state, or false if it is missing or corrupt.
func (x *dueIndex) readDueState() (dueState, bool) {
	stored, _, err := readKey(x.db, slices.Clone(dueStateKey), 0)
	if err != nil {
		return dueState{}, false
	}
	v, err := layout.StripChecksum(dueStateKey, stored)
	if err != nil || len(v) != dueStateSize {
		return dueState{}, false
	}
	le := binary.LittleEndian
	return dueState{le.Uint64(v), int64(le.Uint32(v[8:])), kv.Epoch(le.Uint32(v[12:]))}, true
}

// openDueIndex loads the state of the index. It discards an index that is out of date.
func (x *dueIndex) openDueIndex() error {
	x.commits.due.recent.freeBytes = int(x.db.sizes.memTable / recentShare)
	s, hadIndex := x.readDueState()
	if hadIndex && s.generation == x.commits.generation.Load() {
		x.backfilled.Store(s.backfilled)
		x.sweptEpoch.Store(uint32(s.sweptEpoch))
		if err := x.loadPages(); err != nil {
			return x.deleteCorruptDueIndex(err)
		}
		return nil
	}
	batch := x.db.newBatch()
	s = dueState{generation: x.commits.generation.Load()}
	if x.commits.total == (store.Counts{}) {
		s.backfilled = int64(len(x.commits.due.heads)) // All buckets, because the store is empty
	}
	if hadIndex {
		batch.deleteRange([]byte{layout.DueSpace}, []byte{layout.DueSpace + 1})
	}
	if err := x.commitWithDueState(batch, s); err != nil {
		return fmt.Errorf("creating the due index: %w", err)
	}
	return nil
}

// resetCorruptDueIndex deletes the whole index, so that the backfill starts again. A corrupt block
// usually holds the entries of several buckets.
func (x *dueIndex) resetCorruptDueIndex(cause error) error {
	err := x.commits.runExclusive(func() error {
		now := x.now()
		if x.resets > 0 && now-x.lastReset < minDueResetInterval.Milliseconds() {
			return nil
		}
		x.resets++
		x.lastReset = now
		return x.deleteCorruptDueIndex(cause)
	})
	if err != nil {
		return fmt.Errorf("resetting the due index: %w", err)
	}
	return nil
}

// deleteCorruptDueIndex must run in runExclusive or in Open.
func (x *dueIndex) deleteCorruptDueIndex(cause error) error {
	x.health.log.Warn("the index of expiration times is corrupt; rebuilding it", "err", cause, "hint", diskHint)
	recent := &x.commits.due.recent
	for b := range recent.buckets {
		recent.clearBucket(kv.Bucket(b))
	}
	recent.deadPages = nil
	batch, s := x.db.newBatch(), x.currentDueState()
	s.backfilled = 0
	batch.deleteRange([]byte{layout.DueSpace}, []byte{layout.DueSpace + 1})
	if err := x.commitWithDueState(batch, s); err != nil {
		return err
	}
	// Also cut the range out of the SSTables, so that no compaction has to read its corrupt blocks.
	return x.db.exciseRange([]byte{layout.DueSpace}, []byte{layout.DueSpace + 1})
}

// HasDueIndex implements store.PersistentDueIndex.
func (x *dueIndex) HasDueIndex(b kv.Bucket) bool { return int64(b) < x.backfilled.Load() }

// BackfillDue implements store.PersistentDueIndex. A record that changes during the backfill gets
// its entry from the write, and may get a stale one from the backfill.
func (x *dueIndex) BackfillDue(b kv.Bucket) error {
	var resets int
	var entries []store.DueEntry
	flush := func(isLast bool) error {
		return x.commits.runExclusive(func() error {
			if err := x.space.admitValue(true /* grows */); err != nil && len(entries) > 0 {
				return err
			}
			batch, s := x.db.newBatch(), x.currentDueState()
			for _, entry := range entries {
				x.commits.due.moveEntry(batch, b, entry.Hash, entry.Key, store.NeverDue, entry.Due)
			}
			entries = entries[:0]
			// A reset of the index during the backfill has deleted the earlier batches, so the bucket is not complete.
			if isLast && s.backfilled == int64(b) && resets == x.resets {
				s.backfilled++
			}
			defer x.commits.due.publishAdded()
			return x.commitWithDueState(batch, s)
		})
	}
	backfill := func() error {
		err := x.commits.runExclusive(func() error {
			resets = x.resets
			return nil
		})
		if err != nil {
			return err
		}
		for entry, err := range x.scanStored(b, allHashes, false /* withBodies */) {
			if errors.Is(err, store.ErrCorrupt) {
				continue // The write that restores the record adds its entry
			}
			if due := cmp.Or(entry.extension.IndexedDue, store.DueTime(&entry.Record)); due != store.NeverDue {
				entries = append(entries, store.DueEntry{Due: due, Hash: entry.Hash, Key: slices.Clone(entry.Key)})
			}
			if err == nil && len(entries) >= dueBackfillBatch {
				err = flush(false)
			}
			if err != nil {
				return err
			}
		}
		return flush(true)
	}
	if err := backfill(); err != nil {
		return fmt.Errorf("building the due index of bucket %d: %w", b, err)
	}
	return nil
}

// RemoveStaleDue implements store.PersistentDueIndex. To move an entry, it writes the record again.
// An extension of a TTL can leave the entry at its old time, which the record stores as IndexedDue. Such an entry
// moves to the record's due time. Any other entry is removed if it is an orphan.
func (e *Engine) RemoveStaleDue(b kv.Bucket, entries []store.DueEntry) error {
	var moves []store.Write
	var others []store.DueEntry
	for _, entry := range entries {
		r := recordRead{at: store.Location{Bucket: b, Hash: entry.Hash, Key: entry.Key, HeadOnly: true}}
		if e.readRecord(&r) == nil && r.extension.IndexedDue == entry.Due {
			moves = append(moves, store.Write{Bucket: b, Hash: entry.Hash, Key: entry.Key})
		} else {
			others = append(others, entry)
		}
	}
	if err := e.rewriteItems(moves); err != nil {
		return fmt.Errorf("moving entries of the due index: %w", err)
	}
	return e.removeOrphans(b, others)
}

// removeOrphans removes those entries that do not match their record. It compares each entry with the record in
// Pebble while no batch is in flight. It can ignore a pending write, whose commit later moves the entry of that same
// record to the new due time.
func (x *dueIndex) removeOrphans(b kv.Bucket, entries []store.DueEntry) error {
	for chunk := range slices.Chunk(entries, staleDueBatch) {
		err := x.commits.runExclusive(func() error {
			batch := x.db.newBatch()
			for _, entry := range chunk {
				if !x.isOrphan(b, entry) {
					continue
				}
				x.commits.due.recent.tryRemoveEntry(b, entry)
				batch.delete(appendDueKey(nil, b, entry.Due, entry.Hash, entry.Key))
			}
			return x.commits.commitBatch(batch)
		})
		if err != nil {
			return fmt.Errorf("removing stale entries from the due index: %w", err)
		}
	}
	return nil
}

// isOrphan reports whether an entry differs from its record in Pebble. The entry of an unreadable record may
// be valid.
func (x *dueIndex) isOrphan(b kv.Bucket, entry store.DueEntry) bool {
	at := store.Location{Bucket: b, Hash: entry.Hash, Key: entry.Key, HeadOnly: true}
	raw, readErr := x.db.loadStored(lookup{Location: at}, nil, 0)
	state, err := decodeState(entry.Key, raw, false /* withBody */)
	return readErr == nil && err == nil && state.due != entry.Due
}

// SweptEpoch implements store.PersistentDueIndex.
func (x *dueIndex) SweptEpoch() kv.Epoch { return kv.Epoch(x.sweptEpoch.Load()) }

// SetSweptEpoch implements store.PersistentDueIndex.
func (x *dueIndex) SetSweptEpoch(epoch kv.Epoch) error {
	err := x.commits.runExclusive(func() error {
		s := x.currentDueState()
		s.sweptEpoch = epoch
		return x.commitWithDueState(x.db.newBatch(), s)
	})
	if err != nil {
		return fmt.Errorf("recording the swept epoch: %w", err)
	}
	return nil
}
