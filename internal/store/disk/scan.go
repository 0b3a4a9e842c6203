package disk

import (
	"fmt"
	"iter"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

// Scan implements store.Engine. It yields the records that were durable when it started.
func (e *Engine) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return e.ScanRanges(b, allHashes)
}

var allHashes = []store.HashRange{{First: 0, Last: math.MaxUint64}}

// ScanRanges implements store.RangeScanner.
func (e *Engine) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		s, err := e.newSnapshot(b)
		if err != nil {
			yield(store.Entry{}, err)
			return
		}
		defer func() { _ = s.Close() }() // Closing a snapshot cannot fail
		e.db.iterateRecords(s.view, b, ranges)(yield)
	}
}

// Snapshot implements store.Engine. It waits until all applied writes are durable, so the snapshot
// contains nothing that could still be lost.
func (e *Engine) Snapshot(b unkai.Bucket) (store.Snapshot, error) {
	s, err := e.newSnapshot(b)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (e *Engine) newSnapshot(b unkai.Bucket) (*snapshot, error) {
	s := &snapshot{db: e.db, bucket: b}
	if e.indexer.Load() != nil {
		e.commits.fenceWriters() // Ensures that each write whose term versions were incremented is in a commit group
	}
	err := e.commits.runExclusive(func() error {
		s.view = e.db.NewSnapshot()
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("scanning bucket %d: %w", b, err)
	}
	return s, nil
}

type snapshot struct {
	db     *database
	bucket unkai.Bucket
	view   *pebble.Snapshot
}

func (s *snapshot) All() iter.Seq2[store.Entry, error] {
	return s.db.iterateRecords(s.view, s.bucket, allHashes)
}

func (s *snapshot) Close() error { return s.view.Close() }

// iterateRecords yields a bucket's records in the given hash ranges, ordered by hash and key.
func (d *database) iterateRecords(r pebble.Reader, b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		from, to := bucketRange(b)
		it, err := r.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
		if err != nil {
			yield(store.Entry{}, d.health.reportReadError(nil, err))
			return
		}
		defer func() { _ = it.Close() }() // it.Error is checked below
		var key []byte
		for _, r := range ranges {
			key = appendRecordKey(key[:0], b, r.First, nil)
			for it.SeekGE(key); it.Valid(); it.Next() {
				if d.health.hasFailed.Load() {
					yield(store.Entry{}, store.ErrFailed)
					return
				}
				if hash, _, ok := splitRecordKey(it.Key()); ok && hash > r.Last {
					break
				}
				if !yield(d.decodeEntry(it)) {
					return
				}
			}
			if err := it.Error(); err != nil {
				yield(store.Entry{}, d.health.reportReadError(nil, err))
				return
			}
		}
	}
}

func (d *database) decodeEntry(it *pebble.Iterator) (store.Entry, error) {
	hash, key, ok := splitRecordKey(it.Key())
	if !ok {
		return store.Entry{}, d.health.reportCorrupt(it.Key(), fmt.Errorf("%w: invalid key length %d", store.ErrCorrupt, len(it.Key())))
	}
	value := it.LazyValue() // Unlike ValueAndErr, this lets the scan continue after an error
	raw, _, err := value.Value(nil)
	if err != nil {
		return store.Entry{Hash: hash, Key: key}, d.health.reportReadError(key, &lostValueError{err, value.Len()})
	}
	rec, err := store.DecodeRecord(key, raw)
	if err != nil {
		return store.Entry{Hash: hash, Key: key}, d.health.reportCorrupt(key, err)
	}
	return store.Entry{Hash: hash, Key: key, Record: rec}, nil
}

// lostValueError means that a record's key is intact, but its separated value is unreadable.
type lostValueError struct {
	error
	encodedLen int
}

// guessPayloadLen estimates store.Record.Len of a separated record from its encoded length. Use it
// only for statistics. It is too high by the size of the record's optional fields.
func guessPayloadLen(encodedLen int) int { return encodedLen - store.EncodedLen(&store.Record{}) }
