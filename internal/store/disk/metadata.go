package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/store"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The metadata keys hold the store's format, position, record counts, minimum ballots and watermarks.
// Open checks them for lost writes before Pebble may change any file, because Pebble treats most corruption of
// the WAL as its end (inspect.go). Open therefore reads them from the SSTables with
// readFlushedMetadata, and applies the WAL's batches itself.

// rawMetadata holds the stored values of the metadata keys.
type rawMetadata map[string][]byte

// applyBatch applies the metadata operations of a WAL record. It returns the batch's commit number,
// or 0 if release 0.3.0 or earlier wrote it.
func (raw rawMetadata) applyBatch(batch []byte) (commit uint64, err error) {
	for r := batchrepr.Read(batch); ; {
		kind, key, value, ok, err := r.Next()
		switch {
		case !ok:
			return commit, err
		case len(key) == 0 || key[0] != metaSpace:
		case kind == pebble.InternalKeyKindDelete:
			delete(raw, string(key))
		case kind == pebble.InternalKeyKindSet:
			raw[string(key)] = bytes.Clone(value)
			if bytes.Equal(key, positionKey) {
				commit = raw.lastCommit()
			}
		}
	}
}

// lastCommit returns the stored commit number, or 0 if there is no valid one.
func (raw rawMetadata) lastCommit() (commit uint64) {
	if decodeNumbers(positionKey, raw[string(positionKey)], new(uint64), &commit) != nil {
		return 0
	}
	return commit
}

// metadata is the decoded metadata of a store.
type metadata struct {
	version    int // 0 if the store is not initialized
	buckets    int
	storeID    uint64 // 0 if no batch has a commit number
	position   position
	hasCounts  bool
	minBallots map[unkai.Bucket]unkai.Ballot
	watermarks map[unkai.Bucket]unkai.Watermark
}

// decode returns all valid values, even with an error.
func (raw rawMetadata) decode() (m metadata, firstErr error) {
	m.minBallots = map[unkai.Bucket]unkai.Ballot{}
	m.watermarks = map[unkai.Bucket]unkai.Watermark{}
	for key, stored := range raw {
		if err := m.decodeValue([]byte(key), stored); err != nil && firstErr == nil {
			firstErr = fmt.Errorf("reading %q: %w", key[1:], err)
		}
	}
	return m, firstErr
}

func (m *metadata) decodeValue(key, stored []byte) (err error) {
	switch {
	case bytes.Equal(key, formatKey):
		v, err := stripChecksum(key, stored)
		if err != nil || len(v) < 6 {
			return errCorruptMeta
		}
		m.version = int(binary.LittleEndian.Uint16(v))
		m.buckets = int(binary.LittleEndian.Uint32(v[2:]))
	case bytes.Equal(key, generationKey):
		err = decodeNumbers(key, stored, &m.position.generation)
	case bytes.Equal(key, positionKey):
		err = decodeNumbers(key, stored, &m.storeID, &m.position.commit)
	case bytes.Equal(key, countsKey):
		_, _, err = decodeCounts(stored, new(store.Counts))
		m.hasCounts = err == nil
	}
	if b, ok := cutBucket(key, minBallotPrefix()); ok {
		var ballot uint64
		err = decodeNumbers(key, stored, &ballot)
		m.minBallots[b] = unkai.Ballot(ballot)
	}
	if b, ok := cutBucket(key, watermarkPrefix()); ok {
		m.watermarks[b], err = decodeWatermark(key, stored)
	}
	return err
}

// checkFormat returns an error if the store needs a newer release or another bucket count.
func (m *metadata) checkFormat(buckets int) error {
	switch {
	case m.version == 0:
	case m.version != formatVersion:
		return fmt.Errorf("%w: format %d, but this version supports %d", ErrNewerFormat, m.version, formatVersion)
	case buckets != 0 && m.buckets != buckets:
		return fmt.Errorf("%w: %d, but %d are configured", ErrBucketCountMismatch, m.buckets, buckets)
	}
	return nil
}

// cutBucket returns the bucket of a key that consists of prefix and a bucket number.
func cutBucket(key, prefix []byte) (unkai.Bucket, bool) {
	rest, ok := bytes.CutPrefix(key, prefix)
	if !ok || len(rest) != 2 {
		return 0, false
	}
	return unkai.Bucket(binary.BigEndian.Uint16(rest)), true
}

func encodeFormat(buckets int) []byte {
	v := binary.LittleEndian.AppendUint16(nil, formatVersion)
	return appendChecksum(formatKey, binary.LittleEndian.AppendUint32(v, uint32(buckets)))
}

// encodeNumbers returns a checksummed value of 8-byte numbers. It overwrites buf.
func encodeNumbers(buf, key []byte, numbers ...uint64) []byte {
	buf = buf[:0]
	for _, n := range numbers {
		buf = binary.LittleEndian.AppendUint64(buf, n)
	}
	return appendChecksum(key, buf)
}

// decodeNumbers is the inverse of encodeNumbers. After an error, the numbers are unchanged.
func decodeNumbers(key, stored []byte, numbers ...*uint64) error {
	v, err := stripChecksum(key, stored)
	if err != nil || len(v) != 8*len(numbers) {
		return errCorruptMeta
	}
	for i, n := range numbers {
		*n = binary.LittleEndian.Uint64(v[8*i:])
	}
	return nil
}

// readFlushedMetadata returns the metadata in the SSTables. It opens Pebble read-only, which also
// shows that Pebble accepts the manifest, the markers and the options file.
func readFlushedMetadata(dir directory) (raw rawMetadata, err error) {
	db, err := pebble.Open(dir.path, &pebble.Options{
		FS:                      flushedFS{dir.fs},
		ReadOnly:                true,
		DisableConsistencyCheck: true, // inspection.checkTables checks the SSTables' sizes
		Logger:                  quietLogger{},
		EventListener:           &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	// The watermarks sort last among the metadata keys.
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{metaSpace}, UpperBound: prefixEnd(watermarkPrefix())})
	if err != nil {
		return nil, err
	}
	raw = rawMetadata{}
	for it.First(); it.Valid(); it.Next() {
		raw[string(it.Key())] = bytes.Clone(it.Value())
	}
	return raw, it.Close()
}

// flushedFS hides the WAL files and does not create a lock file.
type flushedFS struct{ vfs.FS }

func (f flushedFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, ".log") }), err
}

func (flushedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// quietLogger is the logger of a read-only Pebble, which returns all errors to its caller.
type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
