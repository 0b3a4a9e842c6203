package disk

import (
	"cmp"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

const (
	copyBatchBytes  = 256 << 10       // The copier checks the free space after each batch of this size
	copyLogInterval = 5 * time.Second // Between two progress messages
)

// storeCopier copies a Reader into a new store. It runs on that store's committer. It writes in key
// order and without commit numbers, so that the SSTables do not overlap and need no compaction.
// A normal commit writes its number under one fixed key, which would be in every flushed SSTable. The copier makes
// one such commit at the end, in copyMetadata.
//
// Salvage uses it to rebuild a damaged store. A key whose value is lost normally gets a placeholder, which
// reads as corrupt and not as absent.
type storeCopier struct {
	from       *Reader
	to         *Engine
	batch      *pebble.Batch
	bucket     unkai.Bucket // Of the last record; it measures the progress
	lastLog    time.Time
	unreadable int64 // Keys that got a placeholder; see encodePlaceholder
}

// copyStore copies the records, the secondary index entries and the metadata.
func (c *storeCopier) copyStore() error {
	for rec, ok := c.from.Next(); ok; rec, ok = c.from.Next() {
		if rec.IsUnreadable && c.to.cfg.DropUnreadable {
			continue
		}
		count := countOfEntry(&rec.Entry)
		if rec.IsUnreadable {
			size := max(rec.encodedLen, store.MaxRecordOverhead)
			rec.encoded = encodePlaceholder(rec.pebbleKey, size)
			count = store.CountRecord(store.KindItem, len(rec.Key)+guessPayloadLen(size))
			c.unreadable++
		}
		c.bucket = rec.Bucket
		c.to.commits.total.Add(count)
		err := c.setKey(rec.pebbleKey, rec.encoded)
		if err == nil && rec.body != nil { // A split record has its value under a second key (split.go)
			location := store.Location{Bucket: rec.Bucket, Hash: rec.Hash, Key: rec.Key}
			err = c.setKey(appendBodyKey(nil, location), rec.body)
		}
		if err != nil {
			return err
		}
	}
	// The secondary index entries sort between the records and the due index. They have no values.
	for r := c.from; r.isBefore(dueSpace); r.next = r.scanner.Next() {
		if err := c.setKey(r.next[0].Key, nil); err != nil {
			return err
		}
	}
	return c.copyMetadata()
}

// setKey adds a key to the batch, and applies the batch once it is full.
func (c *storeCopier) setKey(key, value []byte) error {
	if err := c.batch.Set(key, value, nil); err != nil || c.batch.Len() < copyBatchBytes {
		return err
	}
	if err := cmp.Or(c.to.health.checkOpen(), c.to.space.admitValue(true /* grows */)); err != nil {
		return err
	}
	if time.Since(c.lastLog) >= copyLogInterval {
		c.lastLog = time.Now()
		c.to.health.log.Info("copying the readable records of the damaged store",
			"percent", 100*int(c.bucket)/c.to.cfg.Buckets)
	}
	c.to.space.recordWritten(int64(c.batch.Len()))
	c.to.db.guard.Unthrottled.Store(true) // No client competes for the disk; a space sample may clear the flag
	defer c.batch.Reset()
	return c.to.db.Apply(c.batch, pebble.NoSync)
}

// copyMetadata deletes the state of the due index, so that the sweeper backfills the index.
// The due index lists keys by the time at which they expire or need a purge, and is not copied.
func (c *storeCopier) copyMetadata() error {
	meta, b := &c.from.meta, c.batch
	err := errors.Join(
		b.Set(generationKey, encodeNumbers(nil, generationKey, meta.position.generation), nil),
		b.Delete(dueStateKey, nil),
		c.to.commits.putCounts(b),
	)
	for bucket, ballot := range meta.minBallots {
		key := minBallotKey(bucket)
		err = cmp.Or(err, b.Set(key, encodeNumbers(nil, key, uint64(ballot)), nil))
	}
	for bucket, w := range meta.watermarks {
		key := watermarkKey(bucket)
		err = cmp.Or(err, b.Set(key, encodeWatermark(key, w), nil))
	}
	if err != nil {
		return err
	}
	return c.to.commits.commitBatch(b)
}
