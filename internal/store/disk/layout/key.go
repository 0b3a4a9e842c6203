package layout

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"unkai/internal/core/kv"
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
// of a trigger (disk/pinned.go).
const (
	MetaSpace   = 1
	RecordSpace = 2
	TermSpace   = 3
	DueSpace    = 4

	RecordKeyPrefixLen = 1 + 2 + 8 // Key space, bucket and hash
	BodySuffixLen      = 8         // The hash again
	TermKeySize        = 1 + len(store.TermEntry{})
)

// The metadata keys. Their names are part of the format, so "mark" and "floor" cannot change.
var (
	FormatKey     = MetaKey("format")
	CountsKey     = MetaKey("counts")
	GenerationKey = MetaKey("mark")
)

// notePrefix starts the key of a note (store.CommitObserver). Most commits write one, so the name is short.
var notePrefix = MetaKey("n")

// NoteKeys holds the key of each page of notes.
var NoteKeys = func() (keys [256][]byte) {
	for page := range keys {
		keys[page] = append(slices.Clone(notePrefix), byte(page))
	}
	return keys
}()

// MetaKey returns the Pebble key of a metadata value.
func MetaKey(name string) []byte { return append([]byte{MetaSpace}, name...) }

// MinBallotKey returns the metadata key of a bucket's minimum ballot.
func MinBallotKey(b kv.Bucket) []byte {
	return binary.BigEndian.AppendUint16(minBallotPrefix(), uint16(b))
}

func minBallotPrefix() []byte { return MetaKey("floor") }

// WatermarkKey returns the metadata key of a bucket's watermark.
func WatermarkKey(b kv.Bucket) []byte {
	return binary.BigEndian.AppendUint16(WatermarkPrefix(), uint16(b))
}

// WatermarkPrefix returns the common prefix of the keys of all watermarks.
func WatermarkPrefix() []byte { return MetaKey("watermark") }

// PrefixEnd returns the exclusive upper bound of the keys that start with prefix.
func PrefixEnd(prefix []byte) []byte {
	end := append([]byte(nil), prefix...)
	for i := len(end) - 1; i >= 0; i-- {
		end[i]++
		if end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// AppendRecordKey appends the Pebble key of a record, or of a split record's header.
func AppendRecordKey(dst []byte, b kv.Bucket, hash uint64, key []byte) []byte {
	dst = append(dst, RecordSpace)
	dst = binary.BigEndian.AppendUint16(dst, uint16(b))
	dst = binary.BigEndian.AppendUint64(dst, hash)
	return append(dst, key...)
}

// SplitRecordKey parses a record's Pebble key. key aliases p.
func SplitRecordKey(p []byte) (hash uint64, key []byte, ok bool) {
	if len(p) < RecordKeyPrefixLen || p[0] != RecordSpace {
		return 0, nil, false
	}
	return binary.BigEndian.Uint64(p[3:]), p[RecordKeyPrefixLen:], true
}

// AppendBodyKey appends the Pebble key of a split record's body.
func AppendBodyKey(dst []byte, at store.Location) []byte {
	return binary.BigEndian.AppendUint64(AppendRecordKey(dst, at.Bucket, at.Hash, at.Key), at.Hash)
}

// IsBodyKey reports whether the results of SplitRecordKey belong to a body. User keys can hold any
// bytes, so no constant suffix would do. The chance that one ends with its own hash is 2^-64.
func IsBodyKey(hash uint64, key []byte) bool {
	return len(key) > BodySuffixLen && binary.BigEndian.Uint64(key[len(key)-BodySuffixLen:]) == hash
}

// AppendTermKey appends the Pebble key of an index entry.
func AppendTermKey(dst []byte, e *store.TermEntry) []byte {
	return append(append(dst, TermSpace), e[:]...)
}

// SplitTermKey is the inverse of AppendTermKey.
func SplitTermKey(p []byte) (e store.TermEntry, ok bool) {
	if len(p) != TermKeySize {
		return e, false
	}
	copy(e[:], p[1:])
	return e, true
}

// BucketRange returns the half-open key range of a bucket's records.
func BucketRange(b kv.Bucket) (from, to []byte) {
	from = binary.BigEndian.AppendUint16([]byte{RecordSpace}, uint16(b))
	return from, PrefixEnd(from)
}

// Castagnoli is the table of all CRCs that the store computes.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errCorruptMeta = errors.New("checksum mismatch")

// AppendChecksum appends the CRC-32C of a metadata key and its value to the value.
func AppendChecksum(key, value []byte) []byte {
	checksum := crc32.Update(crc32.Checksum(key, Castagnoli), Castagnoli, value)
	return binary.LittleEndian.AppendUint32(value, checksum)
}

// StripChecksum verifies the checksum that AppendChecksum added and returns the value without it.
func StripChecksum(key, stored []byte) ([]byte, error) {
	n := len(stored) - 4
	if n < 0 {
		return nil, errCorruptMeta
	}
	checksum := crc32.Update(crc32.Checksum(key, Castagnoli), Castagnoli, stored[:n])
	if binary.LittleEndian.Uint32(stored[n:]) != checksum {
		return nil, errCorruptMeta
	}
	return stored[:n], nil
}

// BucketOf returns the bucket of a Pebble key, or fallback if it is outside the records.
func BucketOf(key []byte, fallback kv.Bucket) kv.Bucket {
	if len(key) < 3 || key[0] != RecordSpace {
		return fallback
	}
	return kv.Bucket(binary.BigEndian.Uint16(key[1:]))
}
