package salvage

import (
	"bytes"
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
)

// evacuateBatchBytes limits the values that an evacuation writes in one batch.
// All other writes wait for that batch.
const evacuateBatchBytes = 1 << 20

// Evacuator moves the values of an open store out of a corrupt blob file.
type Evacuator struct {
	DB *pebble.DB
	// RunExclusive calls a function while the store commits no other write.
	RunExclusive func(func() error) error
	// Commit commits a batch. It is called under RunExclusive.
	Commit func(*pebble.Batch) error
}

// Evacuate writes the readable records of a blob file again, so that Pebble can delete the
// file. With replaceCorrupt, it also writes a placeholder for each corrupt value. It never replaces
// a value after an I/O error or in a missing file, because that value may become readable again. It
// reports whether any record remains in the file.
func (e *Evacuator) Evacuate(ctx context.Context, id uint64, replaceCorrupt bool) (remains bool, err error) {
	it, err := e.DB.NewIter(&pebble.IterOptions{
		LowerBound: []byte{layout.RecordSpace}, UpperBound: []byte{layout.RecordSpace + 1},
	})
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
		return e.RunExclusive(func() error {
			skipped, err := e.CopyRecords(keys, id, replaceCorrupt)
			remains = remains || skipped
			keys = keys[:0]
			size = 0
			return err
		})
	}
	for it.First(); it.Valid(); it.Next() {
		if err := ctx.Err(); err != nil {
			return true, err
		}
		value := it.LazyValue()
		if !isInBlobFile(value, id) {
			continue
		}
		// This read also loads the block, so that CopyRecords blocks the writers only briefly.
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

// CopyRecords writes the values of Pebble keys again if they are still in a blob file. It reports
// whether it skipped an unreadable value. It must run under RunExclusive.
func (e *Evacuator) CopyRecords(keys [][]byte, id uint64, replaceCorrupt bool) (skipped bool, err error) {
	it, err := e.DB.NewIter(nil)
	if err != nil {
		return true, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	batch := e.DB.NewBatch()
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
	return skipped, e.Commit(batch)
}

// encodePlaceholder returns a record with an invalid checksum, so that reads still return
// store.ErrCorrupt. It has the length of the lost value, which keeps the store's counts correct.
func encodePlaceholder(pebbleKey []byte, encodedLen int) []byte {
	_, key, _ := layout.SplitRecordKey(pebbleKey)
	r := store.Record{Ballot: 1, Promise: 1}
	r.Item.CAS = 1 // Equal to the ballot, so that the encoding has no optional field
	r.Item.Value = make([]byte, layout.GuessPayloadLen(encodedLen))
	raw := store.AppendRecord(nil, key, &r)
	raw[len(raw)-1] ^= 0xff // The checksum is the last field
	return raw
}
