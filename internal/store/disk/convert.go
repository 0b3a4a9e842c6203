package disk

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/pace"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// convertBatchBytes limits the values that the converter adds to the pending writes at a time.
// Client writes share the limit on pending writes, and fail when it is reached.
const convertBatchBytes = 1 << 20

// converter splits the large records that were stored whole, before feature level 6. Any write does that for its
// key. The converter handles the buckets in which ScanHeads or PeekHeads had to read such values. It keeps no state
// across restarts.
//
// Its writes carry only keys. rewriteItems stores each key's current record again, so it cannot undo a
// concurrent client write.
type converter struct {
	storage
	scanStored   func(b kv.Bucket, ranges []store.HashRange, withBodies bool) storedScan
	rewriteItems func([]store.Write) error
	wanted       []atomic.Bool // Whether a bucket awaits conversion; indexed by bucket
	wakeup       wait.Signal
}

func (c *converter) requestBucket(b kv.Bucket) {
	if !c.wanted[b].Swap(true) {
		c.wakeup.Notify()
	}
}

// run converts the requested buckets until ctx is done.
func (c *converter) run(ctx context.Context) {
	for c.wakeup.Wait(ctx.Done(), nil) {
		for b := range c.wanted {
			if c.wanted[b].Swap(false) {
				if err := c.convertBucket(ctx, kv.Bucket(b)); err != nil {
					c.health.log.Debug("postponed splitting large records until the next scan", "bucket", b, "err", err)
				}
			}
		}
	}
}

// convertBucket splits a bucket's large records in batches, with pauses. It stops with store.ErrFull
// if the disk is short of space.
func (c *converter) convertBucket(ctx context.Context, b kv.Bucket) error {
	for from := uint64(0); !c.space.lacksSpaceToCopyValues(); {
		start := time.Now()
		batch, isLast := c.collectBatch(ctx, b, from)
		if err := c.rewriteItems(batch); err != nil {
			return err
		}
		pause := pace.Pacer{}.PauseAfter(time.Since(start))
		if err := wait.Sleep(ctx, pause); err != nil || isLast {
			return err
		}
		from = batch[len(batch)-1].Hash
	}
	return store.ErrFull
}

// collectBatch returns the next records to split. It skips unreadable ones, which the scan reports.
// Each batch has its own scan, because a long snapshot would pin the replaced values.
func (c *converter) collectBatch(ctx context.Context, b kv.Bucket, from uint64) (batch []store.Write, isLast bool) {
	size := int64(0)
	for entry, err := range c.scanStored(b, []store.HashRange{{First: from, Last: math.MaxUint64}}, false) {
		if ctx.Err() != nil {
			break
		}
		if err == nil && shouldSplit(entry.Key, &entry.Record) {
			batch = append(batch, store.Write{Bucket: b, Hash: entry.Hash, Key: slices.Clone(entry.Key)})
			size += int64(entry.Record.Len())
			if size >= min(convertBatchBytes, c.space.pendingLimit()/8) {
				return batch, false
			}
		}
	}
	return batch, true
}
