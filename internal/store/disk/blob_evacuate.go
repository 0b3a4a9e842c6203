package disk

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// Pebble cannot rewrite a blob file that has a corrupt block, so the file's garbage would stay forever. An
// evacuation writes the file's live values again as ordinary writes. A rewrite pass then drops the old references,
// and Pebble deletes the file. blobRewriter finds such files and pauses Pebble's rewrites after each failed one.

const (
	// evacuateBatchBytes limits the values that evacuateBlobFile writes in one batch.
	// All other writes wait for that batch.
	evacuateBatchBytes = 1 << 20
	// maxEvacuations is the number of evacuations that must fail to read a corrupt value before the
	// next one replaces it with a placeholder. The pauses between them add up to about a minute,
	// or less in a full store.
	maxEvacuations = 8
)

// evacuation is the progress on the latest corrupt blob file. Only reclaim jobs use it, and they run
// one at a time.
type evacuation struct {
	fileID   uint64
	attempts int // Evacuations of that file that have run to their end
}

// runEvacuation evacuates a blob file, and requests the pass that drops the old references.
func (r *reclaimer) runEvacuation(id uint64) error {
	state := &r.evacuation
	if state.fileID != id {
		*state = evacuation{fileID: id}
	}
	remains, err := r.evacuateBlobFile(id, state.attempts >= maxEvacuations)
	if err != nil {
		return err
	}
	state.attempts++
	if !remains {
		r.requestRewritePass()
	}
	return nil
}

// resumeRewrites runs after a pass. It ends the pause if no SSTable references the evacuated file.
// Otherwise, for example while a snapshot needs the file, the pause limits how often passes repeat.
func (r *reclaimer) resumeRewrites() error {
	state := &r.evacuation
	if state.attempts == 0 {
		return nil
	}
	levels, err := r.db.SSTables()
	if err != nil {
		return err
	}
	for _, t := range slices.Concat(levels...) {
		for _, id := range t.GetBlobReferenceFiles() {
			if uint64(id) == state.fileID {
				return nil
			}
		}
	}
	r.db.rewrites.corruptFile.CompareAndSwap(state.fileID, 0)
	r.db.rewrites.limitPause(0)
	*state = evacuation{}
	return nil
}

// evacuateBlobFile writes the readable records of a blob file again, so that Pebble can delete the
// file. With replaceCorrupt, it also writes a placeholder for each corrupt value. It never replaces
// a value after an I/O error or in a missing file, because that value may become readable again. It
// reports whether any record remains in the file.
func (r *reclaimer) evacuateBlobFile(id uint64, replaceCorrupt bool) (remains bool, err error) {
	it, err := r.db.NewIter(&pebble.IterOptions{LowerBound: []byte{recordSpace}, UpperBound: []byte{recordSpace + 1}})
	if err != nil {
		return true, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var keys [][]byte
	size := 0
	copyBatch := func() error {
		if len(keys) == 0 {
			return nil
		}
		return r.commits.runExclusive(func() error {
			skipped, err := r.copyRecords(keys, id, replaceCorrupt)
			remains = remains || skipped
			keys = keys[:0]
			size = 0
			return err
		})
	}
	for it.First(); it.Valid(); it.Next() {
		if err := r.ctx.Err(); err != nil {
			return true, err
		}
		value := it.LazyValue()
		if !isInBlobFile(value, id) {
			continue
		}
		// This read also loads the block, so that copyRecords blocks the writers only briefly.
		_, _, err := value.Value(nil)
		getsPlaceholder := replaceCorrupt && errors.Is(err, pebblefs.ErrBlobCorrupt)
		if err != nil && !getsPlaceholder {
			remains = true
			continue
		}
		keys = append(keys, bytes.Clone(it.Key()))
		size += value.Len()
		if size >= evacuateBatchBytes {
			if err := copyBatch(); err != nil {
				return true, err
			}
		}
	}
	err = copyBatch()
	return remains, err
}

func isInBlobFile(value pebble.LazyValue, id uint64) bool {
	return value.Fetcher != nil && uint64(value.Fetcher.BlobFileID) == id
}

// copyRecords writes the values of Pebble keys again if they are still in a blob file. It reports
// whether it skipped an unreadable value. It must run under runExclusive.
func (r *reclaimer) copyRecords(keys [][]byte, id uint64, replaceCorrupt bool) (skipped bool, err error) {
	it, err := r.db.NewIter(nil)
	if err != nil {
		return true, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	batch := r.db.NewBatch()
	for _, key := range keys {
		if !it.SeekPrefixGE(key) {
			skipped = skipped || it.Error() != nil
			continue
		}
		value := it.LazyValue()
		if !isInBlobFile(value, id) {
			continue
		}
		raw, _, err := value.Value(nil)
		if replaceCorrupt && errors.Is(err, pebblefs.ErrBlobCorrupt) {
			raw = encodePlaceholder(key, value.Len())
		} else if err != nil {
			skipped = true
			continue
		}
		if err := batch.Set(key, raw, nil); err != nil {
			return true, err
		}
	}
	if err := r.space.admitReserved(int64(batch.Len())); err != nil {
		return true, err
	}
	return skipped, r.commits.commitBatch(batch)
}

// encodePlaceholder returns a record with an invalid checksum, so that reads still return
// store.ErrCorrupt. It has the length of the lost value, which keeps the store's counts correct.
func encodePlaceholder(pebbleKey []byte, encodedLen int) []byte {
	_, key, _ := splitRecordKey(pebbleKey)
	r := store.Record{Ballot: 1, Promise: 1}
	r.Item.CAS = 1
	r.Item.Value = make([]byte, guessPayloadLen(encodedLen))
	raw := store.AppendRecord(nil, key, &r)
	raw[len(raw)-1] ^= 0xff // The checksum is the last field
	return raw
}
