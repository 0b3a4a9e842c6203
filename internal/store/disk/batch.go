package disk

import (
	"cmp"

	"github.com/cockroachdb/pebble/v2"
)

// writeBatch is a Pebble batch that keeps its first error, so that its users need not check each change.
// commitBatch returns that error instead of applying the batch.
type writeBatch struct {
	*pebble.Batch
	err error
}

func (d *database) newBatch(options ...pebble.BatchOption) *writeBatch {
	return &writeBatch{Batch: d.NewBatch(options...)}
}

func (b *writeBatch) keepError(err error)                 { b.err = cmp.Or(b.err, err) }
func (b *writeBatch) set(key, value []byte)               { b.keepError(b.Set(key, value, nil)) }
func (b *writeBatch) delete(key []byte)                   { b.keepError(b.Delete(key, nil)) }
func (b *writeBatch) deleteRange(from, to []byte)         { b.keepError(b.DeleteRange(from, to, nil)) }
func (b *writeBatch) finishOp(op *pebble.DeferredBatchOp) { b.keepError(op.Finish()) }
