package layout

import (
	"encoding/binary"

	"unkai/internal/store"
)

// The store keeps the totals of its records under CountsKey, so that Open needs no scan.
//
// Releases up to 0.2.0 could not ingest an SSTable and update the counts atomically. They therefore first stored
// provisional counts: the totals, a delta, and the SSTable's first key. The delta applies if that key exists. The next
// batch that changes a record replaces them with plain counts.

// CountOfEntry returns a record's contribution to the counts.
func CountOfEntry(entry *store.Entry) store.Counts {
	return store.CountRecord(entry.Record.Kind(), len(entry.Key)+entry.Record.Len())
}

// EncodeCounts returns the checksummed value of CountsKey, which is written in the same batches as
// the records. It overwrites buf.
func EncodeCounts(buf []byte, c store.Counts) []byte {
	return EncodeNumbers(buf, CountsKey, uint64(c.Items), uint64(c.Tombstones), uint64(c.Promises), uint64(c.Bytes))
}

const countsSize = 32 // Four 8-byte numbers

// DecodeCounts decodes the output of EncodeCounts into c, or the provisional counts of 0.2.0 and
// earlier: the counts, a delta and a key. key is nil if there is no delta.
func DecodeCounts(stored []byte, c *store.Counts) (delta store.Counts, key []byte, err error) {
	v, err := StripChecksum(CountsKey, stored)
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

// GuessPayloadLen estimates store.Record.Len of a separated record from its encoded length. Use it
// only for statistics. It is too high by the size of the record's optional fields.
func GuessPayloadLen(encodedLen int) int { return encodedLen - store.EncodedLen(&store.Record{}) }
