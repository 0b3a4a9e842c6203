package disk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// Scans read Pebble directly, and not the pending writes or the cache. All but PeekHeads first wait until the
// pending writes are in Pebble.

// Scan implements store.Engine. It sees every write that was applied before it started.
func (e *Engine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return e.ScanRanges(b, allHashes)
}

var allHashes = []store.HashRange{{First: 0, Last: math.MaxUint64}}

// ScanRanges implements store.Engine.
func (e *Engine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return plainEntries(e.scanStored(b, ranges, true /* withBodies */))
}

// ScanHeads implements store.Engine.
func (e *Engine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return headEntries(e.scanStored(b, ranges, false /* withBodies */))
}

// PeekHeads implements store.Engine.
func (e *Engine) PeekHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return headEntries(e.db.iterateRecords(e.db.DB, b, ranges, false /* withBodies */))
}

// headEntries omits the values of a scan.
func headEntries(entries storedScan) iter.Seq2[store.HeadEntry, error] {
	return func(yield func(store.HeadEntry, error) bool) {
		for entry, err := range entries {
			head := entry.Head()
			head.ValueLen += int(entry.extension.ValueLen)
			if !yield(head, err) {
				return
			}
		}
	}
}

// storedEntry is a scanned record with its extension.
// The extension describes how this engine stores the record. Its ValueLen is 0 unless the record is split.
type storedEntry struct {
	store.Entry
	extension store.Extension
}

// storedScan is a scan. It reuses the entry that it yields, which is never nil.
type storedScan = iter.Seq2[*storedEntry, error]

func plainEntries(entries storedScan) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		entries(func(entry *storedEntry, err error) bool { return yield(entry.Entry, err) })
	}
}

// scanStored runs iterateRecords on a new snapshot.
func (e *Engine) scanStored(b kv.Bucket, ranges []store.HashRange, withBodies bool) storedScan {
	return func(yield func(*storedEntry, error) bool) {
		s, err := e.newSnapshot(b)
		if err != nil {
			yield(new(storedEntry), err)
			return
		}
		defer func() { _ = s.Close() }() // Closing a snapshot cannot fail
		e.db.iterateRecords(s.view, b, ranges, withBodies)(yield)
	}
}

// Snapshot implements store.Engine. It waits until all applied writes are durable, so the snapshot
// contains nothing that could still be lost.
func (e *Engine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	s, err := e.newSnapshot(b)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (e *Engine) newSnapshot(b kv.Bucket) (*snapshot, error) {
	s := &snapshot{db: e.db, bucket: b}
	if e.indexer.Load() != nil {
		// A write increments the versions of its secondary index entries before its record is visible. The snapshot
		// must wait for such writes. Otherwise an entry could look stale at its current version, and RemoveTerms
		// would delete it (terms.go).
		e.commits.fenceWriters()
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
	bucket kv.Bucket
	view   *pebble.Snapshot
}

func (s *snapshot) All() iter.Seq2[store.Entry, error] {
	return plainEntries(s.db.iterateRecords(s.view, s.bucket, allHashes, true /* withBodies */))
}

func (s *snapshot) Close() error { return s.view.Close() }

// iterateRecords yields a bucket's records in the given hash ranges, ordered by hash and key. Without
// withBodies, split records have no value.
func (d *database) iterateRecords(
	view pebble.Reader, b kv.Bucket, ranges []store.HashRange, withBodies bool,
) storedScan {
	return func(yield func(*storedEntry, error) bool) {
		from, to := layout.BucketRange(b)
		it, err := view.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
		if err != nil {
			yield(new(storedEntry), d.health.reportReadError(nil, err))
			return
		}
		defer func() { _ = it.Close() }() // it.Error is checked below
		c := recordCursor{view: view, it: it, withBodies: withBodies}
		for _, r := range ranges {
			c.buf = layout.AppendRecordKey(c.buf[:0], b, r.First, nil)
			for it.SeekGE(c.buf); it.Valid(); c.advance() {
				if d.health.hasFailed.Load() {
					yield(new(storedEntry), store.ErrFailed)
					return
				}
				hash, key, _ := layout.SplitRecordKey(it.Key())
				if hash > r.Last {
					break
				}
				if layout.IsBodyKey(hash, key) {
					continue
				}
				if err = c.decodeEntry(); err != nil {
					c.entry.Record, c.entry.extension = store.Record{}, store.Extension{}
					err = d.health.reportReadError(c.entry.Key, err)
				}
				if !yield(&c.entry, err) {
					return
				}
			}
			if err := it.Error(); err != nil {
				yield(new(storedEntry), d.health.reportReadError(nil, err))
				return
			}
		}
	}
}

// recordCursor decodes the records at an iterator.
type recordCursor struct {
	view       pebble.Reader
	it         *pebble.Iterator
	withBodies bool // Whether to read the values of split records
	entry      storedEntry
	buf        []byte
	isAhead    bool // The iterator has already left the entry
}

func (c *recordCursor) advance() {
	if !c.isAhead {
		c.it.Next()
	}
	c.isAhead = false
}

func (c *recordCursor) decodeEntry() error {
	e := &c.entry
	var ok bool
	e.Hash, e.Key, ok = layout.SplitRecordKey(c.it.Key())
	if !ok {
		return fmt.Errorf("invalid key length %d", len(c.it.Key()))
	}
	raw, err := c.readValue()
	if err != nil {
		return err
	}
	if !c.withBodies || !store.IsSplit(raw) {
		e.extension, err = e.Record.DecodeExtended(e.Key, raw)
		return err
	}
	// The record is split. Copy its header and key before the iterator moves. The key of the body is that of the header
	// followed by the hash, so it is usually the next key.
	c.buf = append(c.buf[:0], raw...)
	c.buf = append(c.buf, c.it.Key()...)
	c.buf = binary.BigEndian.AppendUint64(c.buf, e.Hash)
	header, bodyKey := c.buf[:len(raw)], c.buf[len(raw):]
	e.Key = slices.Clip(bodyKey[layout.RecordKeyPrefixLen : len(bodyKey)-layout.BodySuffixLen])
	if e.extension, err = e.Record.DecodeExtended(e.Key, header); err != nil {
		return err
	}
	var body []byte
	isAtBody := c.it.Next() && bytes.Equal(c.it.Key(), bodyKey)
	c.isAhead = !isAtBody
	if c.isAhead {
		body, _, err = readKey(c.view, bytes.Clone(bodyKey), 0) // A key with the same hash may lie between
	} else {
		body, err = c.readValue()
	}
	return cmp.Or(err, layout.AttachBody(&e.Record, e.extension, body))
}

func (c *recordCursor) readValue() ([]byte, error) {
	value := c.it.LazyValue() // Unlike ValueAndErr, this lets the scan continue after an error
	raw, _, err := value.Value(nil)
	if err != nil {
		return nil, &lostValueError{err, value.Len()}
	}
	return raw, nil
}

// lostValueError means that a record's key is intact, but its separated value is unreadable.
type lostValueError struct {
	error
	encodedLen int
}
