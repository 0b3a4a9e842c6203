package disk

import (
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A node drops a bucket after the bucket has migrated away. DropBucket blocks the bucket's writes, counts
// its records to keep the store's totals exact, and removes them with a range deletion. It then increments
// the bucket's drop count, which invalidates its records in the cache.

// dropGate blocks writes to a bucket while the bucket is being dropped.
type dropGate struct {
	opened chan struct{} // Closed when the gate is removed
}

// blockBucket blocks new writes to a bucket and waits until admitted writes are applied. The caller
// must call unblock.
func (e *Engine) blockBucket(b kv.Bucket) (unblock func()) {
	g := &dropGate{opened: make(chan struct{})}
	for !e.buckets.dropGates[b].CompareAndSwap(nil, g) {
		if other := e.buckets.dropGates[b].Load(); other != nil {
			<-other.opened
		}
	}
	e.commits.fenceWriters()
	return func() {
		e.buckets.dropGates[b].Store(nil)
		close(g.opened)
	}
}

// awaitDrop waits until the bucket is not being dropped. The caller holds s.mu, which awaitDrop
// releases while it waits. The bucket's drop count then stays valid until the caller unlocks s.mu.
func (t *bucketTable) awaitDrop(s *shard, b kv.Bucket) {
	for g := t.dropGates[b].Load(); g != nil; g = t.dropGates[b].Load() {
		s.mu.Unlock()
		<-g.opened
		s.mu.Lock()
	}
}

// DropBucket implements store.Engine. Writes to the bucket block until it returns. For an empty
// bucket it writes no range deletion.
func (e *Engine) DropBucket(b kv.Bucket) error {
	err := e.delayClose()
	if err == nil {
		defer e.background.Done()
		defer e.blockBucket(b)()
		err = e.countAndDeleteBucket(b)
	}
	if err != nil {
		return fmt.Errorf("dropping bucket %d: %w", b, err)
	}
	return nil
}

// delayClose makes Close wait until the caller calls e.background.Done.
func (e *Engine) delayClose() error {
	e.commits.mu.Lock()
	defer e.commits.mu.Unlock()
	err := e.health.checkOpen()
	if err == nil {
		e.background.Add(1)
	}
	return err
}

// countAndDeleteBucket counts a blocked bucket's records and then deletes them. Writes to other
// buckets continue during the count.
func (e *Engine) countAndDeleteBucket(b kv.Bucket) error {
	// Wait until the admitted writes are in Pebble. After that, the bucket cannot change.
	if err := e.commits.runExclusive(func() error { return nil }); err != nil {
		return err
	}
	bucketCounts, err := e.db.countBucket(b)
	corrupt := errors.Is(err, store.ErrCorrupt)
	switch {
	case err != nil && !corrupt:
		return err
	case !corrupt && bucketCounts == store.Counts{} && !e.buckets.hasMetadata(b):
		return nil
	}
	return e.commits.runExclusive(func() error { return e.deleteBucket(b, bucketCounts, corrupt) })
}

// deleteBucket deletes a bucket's records and metadata. It must run in runExclusive.
// runExclusive runs it on the goroutine that commits writes, between two commit groups.
func (e *Engine) deleteBucket(b kv.Bucket, dropped store.Counts, corrupt bool) error {
	if corrupt {
		// The corrupt bucket cannot be counted, so count all the others.
		remaining, err := e.db.countOtherBuckets(b)
		if err != nil {
			return err
		}
		dropped = e.commits.total
		dropped.Sub(remaining)
	}
	from, to := layout.BucketRange(b)
	dueFrom, dueTo := dueRange(b, store.DueNow, store.MaxDue)
	batch := e.db.newBatch()
	e.commits.total.Sub(dropped)
	batch.deleteRange(from, to)
	batch.deleteRange(dueFrom, dueTo)
	batch.delete(layout.MinBallotKey(b))
	batch.delete(layout.WatermarkKey(b))
	e.commits.putCounts(batch)
	if err := e.commits.commitBatch(batch); err != nil {
		return err
	}
	e.commits.due.recent.clearBucket(b)
	e.space.garbage.Add(dropped.Bytes)
	e.space.hasDeletes.Store(true)
	base := *e.mem.baseCounts.Load()
	base.Sub(dropped)
	e.mem.baseCounts.Store(&base)
	e.buckets.minBallots[b].Store(0)
	e.buckets.watermarks[b].Store(nil)
	e.buckets.dropCounts[b].Add(1)
	if corrupt {
		// Also cut the range out of the SSTables, so that no compaction has to read its corrupt blocks.
		return e.db.exciseRange(from, to)
	}
	return nil
}

// countBucket counts a bucket's records. After ErrCorrupt, the bucket may hold more.
func (d *database) countBucket(b kv.Bucket) (store.Counts, error) {
	var c store.Counts
	var corruptErr error
	for rec, err := range d.iterateRecords(d.DB, b, allHashes, false /* withBodies */) {
		lost, isLost := errors.AsType[*lostValueError](err)
		switch {
		case isLost: // The key is intact and only its value is unreadable, so the record can still be counted
			c.Add(store.CountRecord(store.KindItem, len(rec.Key)+layout.GuessPayloadLen(lost.encodedLen)))
		case errors.Is(err, store.ErrCorrupt):
			corruptErr = err
		case err != nil:
			return c, err
		default:
			c.Add(store.CountRecord(rec.Record.Kind(), len(rec.Key)+rec.Record.Len()+int(rec.extension.ValueLen)))
		}
	}
	return c, corruptErr
}

// countOtherBuckets counts the readable records of all buckets but one.
func (d *database) countOtherBuckets(except kv.Bucket) (store.Counts, error) {
	var total store.Counts
	for i := range d.cfg.Buckets {
		if b := kv.Bucket(i); b != except {
			c, err := d.countBucket(b)
			if err != nil && !errors.Is(err, store.ErrCorrupt) {
				return total, err
			}
			total.Add(c)
		}
	}
	return total, nil
}
