package layout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// The metadata keys hold the store's format, position, record counts, minimum ballots and watermarks.
// A store that opens checks them for lost writes before Pebble may change any file. It therefore reads them from the
// SSTables, and applies the WAL's batches itself.

// FormatVersion is the version of the key and value layout. A store with a higher one is rejected.
const FormatVersion = 1

var (
	// ErrNewerFormat means that a newer release wrote the store.
	ErrNewerFormat = errors.New("the store was written by a newer version")
	// ErrBucketCountMismatch means that the store was created with a different number of buckets.
	ErrBucketCountMismatch = errors.New("the store has a different number of buckets")
)

// RawMetadata holds the stored values of the metadata keys.
type RawMetadata map[string][]byte

// ApplyBatch applies the metadata operations of a WAL record. It returns the batch's commit number,
// or 0 if release 0.3.0 or earlier wrote it.
func (raw RawMetadata) ApplyBatch(batch []byte) (commit uint64, err error) {
	for r := batchrepr.Read(batch); ; {
		kind, key, value, ok, err := r.Next()
		switch {
		case !ok:
			return commit, err
		case len(key) == 0 || key[0] != MetaSpace:
		case kind == pebble.InternalKeyKindDelete:
			delete(raw, string(key))
		case kind == pebble.InternalKeyKindSet:
			raw[string(key)] = bytes.Clone(value)
			if bytes.Equal(key, PositionKey) {
				commit = raw.LastCommit()
			}
		}
	}
}

// LastCommit returns the stored commit number, or 0 if there is no valid one.
func (raw RawMetadata) LastCommit() (commit uint64) {
	if decodeNumbers(PositionKey, raw[string(PositionKey)], new(uint64), &commit) != nil {
		return 0
	}
	return commit
}

// Metadata is the decoded metadata of a store.
type Metadata struct {
	Version    int // 0 if the store is not initialized
	Buckets    int
	StoreID    uint64 // 0 if no batch has a commit number
	Position   Position
	HasCounts  bool
	MinBallots map[kv.Bucket]kv.Ballot
	Watermarks map[kv.Bucket]kv.Watermark
	Notes      [][]byte // In no order
}

// Decode returns all valid values, even with an error.
func (raw RawMetadata) Decode() (m Metadata, firstErr error) {
	m.MinBallots = map[kv.Bucket]kv.Ballot{}
	m.Watermarks = map[kv.Bucket]kv.Watermark{}
	for key, stored := range raw {
		if err := m.decodeValue([]byte(key), stored); err != nil && firstErr == nil {
			firstErr = fmt.Errorf("reading %q: %w", key[1:], err)
		}
	}
	return m, firstErr
}

func (m *Metadata) decodeValue(key, stored []byte) (err error) {
	switch {
	case bytes.Equal(key, FormatKey):
		v, err := StripChecksum(key, stored)
		if err != nil || len(v) < 6 {
			return errCorruptMeta
		}
		m.Version = int(binary.LittleEndian.Uint16(v))
		m.Buckets = int(binary.LittleEndian.Uint32(v[2:]))
	case bytes.Equal(key, GenerationKey):
		err = decodeNumbers(key, stored, &m.Position.Generation)
	case bytes.Equal(key, PositionKey):
		err = decodeNumbers(key, stored, &m.StoreID, &m.Position.Commit)
	case len(key) == len(notePrefix)+1 && bytes.HasPrefix(key, notePrefix):
		var note []byte
		note, err = StripChecksum(key, stored)
		m.Notes = append(m.Notes, note)
	case bytes.Equal(key, CountsKey):
		_, _, err = DecodeCounts(stored, new(store.Counts))
		m.HasCounts = err == nil
	}
	if b, ok := cutBucket(key, minBallotPrefix()); ok {
		var ballot uint64
		err = decodeNumbers(key, stored, &ballot)
		m.MinBallots[b] = kv.Ballot(ballot)
	}
	if b, ok := cutBucket(key, WatermarkPrefix()); ok {
		m.Watermarks[b], err = decodeWatermark(key, stored)
	}
	return err
}

// CheckFormat returns an error if the store needs a newer release or another bucket count.
func (m *Metadata) CheckFormat(buckets int) error {
	switch {
	case m.Version == 0:
	case m.Version != FormatVersion:
		return fmt.Errorf("%w: format %d, but this version supports %d", ErrNewerFormat, m.Version, FormatVersion)
	case buckets != 0 && m.Buckets != buckets:
		return fmt.Errorf("%w: %d, but %d are configured", ErrBucketCountMismatch, m.Buckets, buckets)
	}
	return nil
}

// cutBucket returns the bucket of a key that consists of prefix and a bucket number.
func cutBucket(key, prefix []byte) (kv.Bucket, bool) {
	rest, ok := bytes.CutPrefix(key, prefix)
	if !ok || len(rest) != 2 {
		return 0, false
	}
	return kv.Bucket(binary.BigEndian.Uint16(rest)), true
}

// EncodeFormat returns the value of FormatKey.
func EncodeFormat(buckets int) []byte {
	v := binary.LittleEndian.AppendUint16(nil, FormatVersion)
	return AppendChecksum(FormatKey, binary.LittleEndian.AppendUint32(v, uint32(buckets)))
}

// EncodeNumbers returns a checksummed value of 8-byte numbers. It overwrites buf.
func EncodeNumbers(buf, key []byte, numbers ...uint64) []byte {
	buf = buf[:0]
	for _, n := range numbers {
		buf = binary.LittleEndian.AppendUint64(buf, n)
	}
	return AppendChecksum(key, buf)
}

// decodeNumbers is the inverse of EncodeNumbers. After an error, the numbers are unchanged.
func decodeNumbers(key, stored []byte, numbers ...*uint64) error {
	v, err := StripChecksum(key, stored)
	if err != nil || len(v) != 8*len(numbers) {
		return errCorruptMeta
	}
	for i, n := range numbers {
		*n = binary.LittleEndian.Uint64(v[8*i:])
	}
	return nil
}

// A stored watermark is an 8-byte counter and a 2-byte seat, followed by a checksum. A store has none until
// always-writable keys are used.
const watermarkSize = 8 + 2

// EncodeWatermark returns the value of a WatermarkKey.
func EncodeWatermark(key []byte, w kv.Watermark) []byte {
	v := binary.LittleEndian.AppendUint64(nil, w.Counter)
	return AppendChecksum(key, binary.LittleEndian.AppendUint16(v, uint16(w.Seat)))
}

func decodeWatermark(key, stored []byte) (kv.Watermark, error) {
	v, err := StripChecksum(key, stored)
	if err != nil || len(v) != watermarkSize {
		return kv.Watermark{}, errCorruptMeta
	}
	return kv.Watermark{
		Counter: binary.LittleEndian.Uint64(v), Seat: kv.Seat(binary.LittleEndian.Uint16(v[8:])),
	}, nil
}
