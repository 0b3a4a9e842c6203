package disk

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
)

// A stored watermark is an 8-byte counter and a 2-byte seat, followed by a checksum. A store
// without always-writable keys has none.
const watermarkSize = 8 + 2

// Watermark implements store.Engine.
func (e *Engine) Watermark(b unkai.Bucket) unkai.Watermark {
	if w := e.watermarks[b].Load(); w != nil {
		return *w
	}
	return unkai.Watermark{}
}

// SetWatermark implements store.Engine.
func (e *Engine) SetWatermark(b unkai.Bucket, w unkai.Watermark) error {
	err := e.runExclusive(func() error {
		batch, key := e.db.NewBatch(), watermarkKey(b)
		if err := batch.Set(key, encodeWatermark(key, w), nil); err != nil {
			return err
		}
		if err := e.commitBatch(batch); err != nil {
			return err
		}
		e.watermarks[b].Store(&w) // Publish only when durable, and before a drop can run
		return nil
	})
	if err != nil {
		return fmt.Errorf("setting the watermark of bucket %d: %w", b, err)
	}
	return nil
}

// dropWatermark adds the deletion of a bucket's watermark to batch, if the bucket has one.
func (e *Engine) dropWatermark(batch *pebble.Batch, b unkai.Bucket) error {
	if e.watermarks[b].Load() == nil {
		return nil
	}
	return batch.Delete(watermarkKey(b), nil)
}

func encodeWatermark(key []byte, w unkai.Watermark) []byte {
	v := binary.LittleEndian.AppendUint64(nil, w.Counter)
	return appendChecksum(key, binary.LittleEndian.AppendUint16(v, uint16(w.Seat)))
}

func decodeWatermark(key, stored []byte) (unkai.Watermark, error) {
	v, err := stripChecksum(key, stored)
	if err != nil || len(v) != watermarkSize {
		return unkai.Watermark{}, errCorruptMeta
	}
	return unkai.Watermark{Counter: binary.LittleEndian.Uint64(v), Seat: unkai.Seat(binary.LittleEndian.Uint16(v[8:]))}, nil
}
