package disk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"

	"unkai/internal/store"
)

// counts holds record totals. They are written in the same batches as the records.
type counts struct {
	items, tombstones, promises int64
	bytes                       int64 // Size of the keys, values and causal metadata of items
}

// countOf returns the counts for one record whose key, value and causal metadata total n bytes.
func countOf(k store.Kind, n int) counts {
	switch k {
	case store.KindItem:
		return counts{items: 1, bytes: int64(n)}
	case store.KindTombstone:
		return counts{tombstones: 1}
	case store.KindPromise:
		return counts{promises: 1}
	default:
		return counts{}
	}
}

func countOfEntry(entry *store.Entry) counts {
	return countOf(entry.Record.Kind(), len(entry.Key)+entry.Record.Len())
}

func (c *counts) add(o counts) {
	c.items += o.items
	c.tombstones += o.tombstones
	c.promises += o.promises
	c.bytes += o.bytes
}

func (c *counts) sub(o counts) {
	c.items -= o.items
	c.tombstones -= o.tombstones
	c.promises -= o.promises
	c.bytes -= o.bytes
}

// appendTo appends the checksummed value of countsKey.
func (c *counts) appendTo(dst []byte) []byte {
	start := len(dst)
	dst = c.appendPlain(dst)
	return append(dst[:start], appendChecksum(countsKey, dst[start:])...)
}

func (c *counts) appendPlain(dst []byte) []byte {
	for _, n := range [...]int64{c.items, c.tombstones, c.promises, c.bytes} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}

const countsSize = 32

// decode decodes the output of appendTo, or the provisional counts of an earlier release: the
// counts, a delta and a key. key is nil if there is no delta.
func (c *counts) decode(stored []byte) (delta counts, key []byte, err error) {
	v, err := stripChecksum(countsKey, stored)
	if err != nil {
		return delta, nil, err
	}
	if len(v) != countsSize && len(v) <= 2*countsSize {
		return delta, nil, errCorruptMeta
	}
	c.decodePlain(v)
	if len(v) > countsSize {
		delta.decodePlain(v[countsSize:])
		key = v[2*countsSize:]
	}
	return delta, key, nil
}

func (c *counts) decodePlain(v []byte) {
	for i, n := range [...]*int64{&c.items, &c.tombstones, &c.promises, &c.bytes} {
		*n = int64(binary.LittleEndian.Uint64(v[8*i:]))
	}
}

// readCounts loads the stored counts and resolves a provisional delta.
func (c *committer) readCounts() error {
	stored, _, readErr := readKey(c.db, bytes.Clone(countsKey), 0)
	delta, key, err := c.total.decode(stored)
	if c.countsProvisional = key != nil; c.countsProvisional {
		var ingested bool
		if ingested, err = c.db.wasIngested(key); ingested {
			c.total.add(delta)
		}
	}
	if err := cmp.Or(readErr, err); err != nil {
		return fmt.Errorf("reading record counts: %w", err)
	}
	c.mem.baseCounts.Store(new(c.total))
	return nil
}
