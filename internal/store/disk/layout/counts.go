package layout

import (
	"encoding/binary"

	"unkai/internal/store"
)

// The store keeps the totals of its records under CountsKey, so that Open needs no scan. The counts
// are provisional if they come with a delta. Releases up to 0.2.0 stored one when they ingested an SSTable,
// together with its first key. The delta applies if that ingestion took effect; see
// disk/legacy_ingest.go.

// CountOfEntry returns a record's contribution to the counts.
func CountOfEntry(entry *store.Entry) store.Counts {
	return store.CountRecord(entry.Record.Kind(), len(entry.Key)+entry.Record.Len())
}

// AppendCounts appends the checksummed value of CountsKey, which is written in the same batches as
// the records.
func AppendCounts(dst []byte, c store.Counts) []byte {
	start := len(dst)
	dst = AppendPlainCounts(dst, c)
	return append(dst[:start], AppendChecksum(CountsKey, dst[start:])...)
}

// AppendPlainCounts appends countsSize bytes, without a checksum.
func AppendPlainCounts(dst []byte, c store.Counts) []byte {
	for _, n := range [...]int64{c.Items, c.Tombstones, c.Promises, c.Bytes} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}

const countsSize = 32 // Four 8-byte numbers

// DecodeCounts decodes the output of AppendCounts into c, or the provisional counts of 0.2.0 and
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
