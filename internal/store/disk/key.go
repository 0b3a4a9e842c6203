package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"unkai"
	"unkai/internal/store"
)

// The layout of Pebble keys. A bucket's records form one key range, ordered by hash. The user key
// is the suffix, so keys with colliding hashes remain distinct.
//
//	1 | name                                store metadata
//	2 | bucket, 2 B | hash, 8 B | key       record, or the header of a split record
//	2 | bucket | hash | key | hash          body of a split record
//	3 | index, 4 B | value, 24 B | hash     index entry for a record with that hash
//	4 | bucket | due time, 6 B | hash | key due index entry
//	4 | 0, 8 B | page ID, 8 B               page of due index entries
//
// Integers in keys are big-endian, so byte order equals numeric order. The bound of an SSTable can also be the key
// of a trigger (pinned.go).
const (
	metaSpace   = 1
	recordSpace = 2
	termSpace   = 3
	dueSpace    = 4

	recordKeyPrefixLen = 1 + 2 + 8 // Key space, bucket and hash
	bodySuffixLen      = 8         // The hash again
	termKeySize        = 1 + len(store.TermEntry{})
)

// The metadata keys. Their names are part of the format, so "mark" and "floor" cannot change.
var (
	formatKey     = metaKey("format")
	countsKey     = metaKey("counts")
	generationKey = metaKey("mark")
)

func metaKey(name string) []byte { return append([]byte{metaSpace}, name...) }

func minBallotKey(b unkai.Bucket) []byte {
	return binary.BigEndian.AppendUint16(minBallotPrefix(), uint16(b))
}

func minBallotPrefix() []byte { return metaKey("floor") }

func watermarkKey(b unkai.Bucket) []byte {
	return binary.BigEndian.AppendUint16(watermarkPrefix(), uint16(b))
}

func watermarkPrefix() []byte { return metaKey("watermark") }

// prefixEnd returns the exclusive upper bound of the keys that start with prefix.
func prefixEnd(prefix []byte) []byte {
	end := append([]byte(nil), prefix...)
	for i := len(end) - 1; i >= 0; i-- {
		end[i]++
		if end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

func appendRecordKey(dst []byte, b unkai.Bucket, hash uint64, key []byte) []byte {
	dst = append(dst, recordSpace)
	dst = binary.BigEndian.AppendUint16(dst, uint16(b))
	dst = binary.BigEndian.AppendUint64(dst, hash)
	return append(dst, key...)
}

// splitRecordKey parses a record's Pebble key. key aliases p.
func splitRecordKey(p []byte) (hash uint64, key []byte, ok bool) {
	if len(p) < recordKeyPrefixLen || p[0] != recordSpace {
		return 0, nil, false
	}
	return binary.BigEndian.Uint64(p[3:]), p[recordKeyPrefixLen:], true
}

func appendBodyKey(dst []byte, at store.Location) []byte {
	return binary.BigEndian.AppendUint64(appendRecordKey(dst, at.Bucket, at.Hash, at.Key), at.Hash)
}

// isBodyKey reports whether the results of splitRecordKey belong to a body. User keys can hold any
// bytes, so no constant suffix would do. The chance that one ends with its own hash is 2^-64.
func isBodyKey(hash uint64, key []byte) bool {
	return len(key) > bodySuffixLen && binary.BigEndian.Uint64(key[len(key)-bodySuffixLen:]) == hash
}

// checkKey returns an error if a user key cannot be stored.
func checkKey(hash uint64, key []byte) error {
	switch {
	case len(key) > maxKeyLength:
		return fmt.Errorf("key of %d bytes is longer than %d", len(key), maxKeyLength)
	case isBodyKey(hash, key):
		return fmt.Errorf("%w: the key ends with its own hash", store.ErrInvalidRecord)
	}
	return nil
}

func appendTermKey(dst []byte, e *store.TermEntry) []byte {
	return append(append(dst, termSpace), e[:]...)
}

func splitTermKey(p []byte) (e store.TermEntry, ok bool) {
	if len(p) != termKeySize {
		return e, false
	}
	copy(e[:], p[1:])
	return e, true
}

// bucketRange returns the half-open key range of a bucket's records.
func bucketRange(b unkai.Bucket) (from, to []byte) {
	from = binary.BigEndian.AppendUint16([]byte{recordSpace}, uint16(b))
	return from, prefixEnd(from)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errCorruptMeta = errors.New("checksum mismatch")

// appendChecksum appends the CRC-32C of a metadata key and its value to the value.
func appendChecksum(key, value []byte) []byte {
	checksum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	return binary.LittleEndian.AppendUint32(value, checksum)
}

// stripChecksum verifies the checksum that appendChecksum added and returns the value without it.
func stripChecksum(key, stored []byte) ([]byte, error) {
	n := len(stored) - 4
	if n < 0 {
		return nil, errCorruptMeta
	}
	checksum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, stored[:n])
	if binary.LittleEndian.Uint32(stored[n:]) != checksum {
		return nil, errCorruptMeta
	}
	return stored[:n], nil
}
