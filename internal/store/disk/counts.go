package disk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"

	"unkai/internal/store"
)

// The store keeps the totals of its records under countsKey, so that Open needs no scan. The counts
// are provisional if they come with a delta. Releases up to 0.2.0 stored one when they ingested an SSTable,
// together with its first key. The delta applies if that ingestion took effect; see legacy_ingest.go.

func countOfEntry(entry *store.Entry) store.Counts {
	return store.CountRecord(entry.Record.Kind(), len(entry.Key)+entry.Record.Len())
}

// appendCounts appends the checksummed value of countsKey, which is written in the same batches as
// the records.
func appendCounts(dst []byte, c store.Counts) []byte {
	start := len(dst)
	dst = appendPlainCounts(dst, c)
	return append(dst[:start], appendChecksum(countsKey, dst[start:])...)
}

// appendPlainCounts appends countsSize bytes, without a checksum.
func appendPlainCounts(dst []byte, c store.Counts) []byte {
	for _, n := range [...]int64{c.Items, c.Tombstones, c.Promises, c.Bytes} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}

const countsSize = 32 // Four 8-byte numbers

// decodeCounts decodes the output of appendCounts into c, or the provisional counts of 0.2.0 and
// earlier: the counts, a delta and a key. key is nil if there is no delta.
func decodeCounts(stored []byte, c *store.Counts) (delta store.Counts, key []byte, err error) {
	v, err := stripChecksum(countsKey, stored)
	if err != nil {
		return delta, nil, err
	}
	if len(v) != countsSize && len(v) <= 2*countsSize {
		return delta, nil, errCorruptMeta
	}
	decodePlainCounts(v, c)
	if len(v) > countsSize {
		decodePlainCounts(v[countsSize:], &delta)
		key = v[2*countsSize:]
	}
	return delta, key, nil
}

func decodePlainCounts(v []byte, c *store.Counts) {
	for i, n := range [...]*int64{&c.Items, &c.Tombstones, &c.Promises, &c.Bytes} {
		*n = int64(binary.LittleEndian.Uint64(v[8*i:]))
	}
}

// readCounts loads the stored counts and resolves a provisional delta.
func (c *committer) readCounts() error {
	stored, _, readErr := readKey(c.db, bytes.Clone(countsKey), 0)
	delta, key, err := decodeCounts(stored, &c.total)
	c.countsProvisional = key != nil
	if c.countsProvisional {
		var ingested bool
		ingested, err = c.db.wasIngested(key)
		if ingested {
			c.total.Add(delta)
		}
	}
	if err := cmp.Or(readErr, err); err != nil {
		return fmt.Errorf("reading record counts: %w", err)
	}
	c.mem.baseCounts.Store(new(c.total))
	return nil
}
