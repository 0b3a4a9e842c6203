// Package kumofs reads kumofs data files. They are Tokyo Cabinet hash databases in which each key
// starts with its hash and each value with the time of its last change. The files are never modified.
package kumofs

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

const (
	hashSize  = 8 // Precedes each key
	clockSize = 8 // Precedes each value; a tombstone consists of the clock alone
	metaSize  = 2 // Follows the clock; unused
	// maxKeyLen bounds the memory that a corrupt key length can claim. Read skips a record with a longer key.
	maxKeyLen = 1 << 20
	// maxValueLen fits Unkai's largest value and the fields that kumofs puts before it. Read skips a record whose
	// value reaches this length.
	maxValueLen = kv.MaxValueLen + 64
)

// Options are the settings of kumo-gateway, which the files do not record.
type Options struct {
	// HasFlags and HasExpiry are true if the gateway stored client flags (-F) and expiration times
	// (-E) with each value.
	HasFlags, HasExpiry bool
	// Prefix is the gateway's key prefix (-k). It is removed from each key.
	Prefix string
}

// Counts describe the records that Read skipped.
type Counts struct {
	Deleted      int64 // the last change was a delete
	Superseded   int64 // another file has the same or a newer version
	Mismatched   int64 // not a kumofs record, or it does not match the Options
	NoPrefix     int64 // The mismatched records that lack the prefix
	CorruptBytes int64 // bytes that could not be read
}

// Reader reads the files of several servers, which have replicas of the same keys.
type Reader struct {
	opts        Options
	files       []*os.File
	tables      []*table // One for each file
	fileIndex   int      // The file being read
	offset      int64    // Of the next block in that file, or 0 at its start
	recordsRead int64
	Counts      Counts
	// Warning is set if the values suggest that the Options are wrong.
	Warning string
}

// Open opens the files and checks a sample of each against the options.
func Open(paths []string, opts Options) (r *Reader, err error) {
	r = &Reader{opts: opts}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			return r, err
		}
		r.files = append(r.files, f)
		info, err := f.Stat()
		if err != nil {
			return r, err
		}
		t, err := openTable(f, info.Size())
		if err != nil {
			return r, fmt.Errorf("%s: %w", path, err)
		}
		warning, err := checkSample(t, opts)
		if err != nil {
			return r, fmt.Errorf("%s: %w", path, err)
		}
		r.Warning = cmp.Or(r.Warning, warning)
		r.tables = append(r.tables, t)
		r.Counts.CorruptBytes += t.truncatedBytes
	}
	return r, nil
}

// Close closes the files.
func (r *Reader) Close() (err error) {
	for _, f := range r.files {
		err = errors.Join(err, f.Close())
	}
	return err
}

// Progress returns the numbers of records read and expected.
func (r *Reader) Progress() (done, total int64) {
	for _, t := range r.tables {
		total += max(0, t.records)
	}
	return r.recordsRead, max(total, r.recordsRead)
}

// Read returns the next item, or io.EOF. The caller owns the record.
func (r *Reader) Read() (*records.Record, error) {
	for r.fileIndex < len(r.tables) {
		t := r.tables[r.fileIndex]
		b, corruptBytes, err := t.nextRecord(max(r.offset, t.firstOffset))
		r.Counts.CorruptBytes += corruptBytes
		if errors.Is(err, io.EOF) {
			r.fileIndex, r.offset = r.fileIndex+1, 0
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.files[r.fileIndex].Name(), err)
		}
		r.offset = b.offset + b.size
		r.recordsRead++
		rec, err := r.decodeRecord(t, b)
		switch {
		case errors.Is(err, errCorrupt):
			r.Counts.CorruptBytes += b.size
		case err != nil:
			return nil, fmt.Errorf("%s: %w", r.files[r.fileIndex].Name(), err)
		case rec != nil:
			return rec, nil
		}
	}
	return nil, io.EOF
}

// decodeRecord decodes a block. If it skips the block, it updates Counts and returns nil.
func (r *Reader) decodeRecord(t *table, b block) (*records.Record, error) {
	hasValidKeyLen := b.keyLen > hashSize && b.keyLen <= maxKeyLen
	lacksClock := !t.deflate && b.valueLen < clockSize // A compressed value may be shorter than its clock
	if !hasValidKeyLen || lacksClock {
		r.Counts.Mismatched++
		return nil, nil
	}
	raw, err := t.scanBuf.readAt(b.keyOffset, b.keyLen)
	if err != nil {
		return nil, err
	}
	raw = append([]byte(nil), raw...)
	if !hashMatches(raw) {
		r.Counts.Mismatched++
		return nil, nil
	}
	key, hasPrefix := strings.CutPrefix(string(raw[hashSize:]), r.opts.Prefix)
	if !hasPrefix {
		r.Counts.NoPrefix++
		r.Counts.Mismatched++
		return nil, nil
	}
	value, err := t.readValue(&t.scanBuf, b, maxValueLen)
	if err != nil {
		return nil, err
	}
	if len(value) < clockSize || len(value) >= maxValueLen { // A value of maxValueLen bytes was truncated
		r.Counts.Mismatched++
		return nil, nil
	}
	isNewest, err := r.hasNewestVersion(raw, binary.BigEndian.Uint64(value))
	if err != nil {
		return nil, err
	}
	if !isNewest {
		r.Counts.Superseded++
		return nil, nil
	}
	if len(value) < clockSize+metaSize {
		r.Counts.Deleted++
		return nil, nil
	}
	rec := &records.Record{Key: []byte(key)}
	value = value[clockSize+metaSize:]
	if r.opts.HasExpiry {
		if len(value) < 4 || isImpossibleExpiry(binary.BigEndian.Uint32(value)) {
			r.Counts.Mismatched++
			return nil, nil
		}
		rec.Expiry = int64(binary.BigEndian.Uint32(value)) * 1000
		value = value[4:]
	}
	if r.opts.HasFlags {
		if len(value) < 2 {
			r.Counts.Mismatched++
			return nil, nil
		}
		rec.Flags = uint32(binary.BigEndian.Uint16(value))
		value = value[2:]
	}
	rec.SetPlainValue(append([]byte{}, value...))
	return rec, nil
}

// hasNewestVersion reports whether the current file has the newest version of a key. The order of
// kumofs clocks is not transitive, so the files are always compared in the same order. This selects
// one file for each key if all files are intact. A corrupt copy is ignored, so corruption can cause
// several files to be selected. An I/O error is returned, because the unread copy may be newer.
func (r *Reader) hasNewestVersion(key []byte, clock uint64) (bool, error) {
	bestClock, bestFile := uint64(0), -1
	for i, t := range r.tables {
		c := clock
		if i != r.fileIndex {
			var value []byte
			b, found, err := t.findRecord(key)
			if found {
				value, err = t.readValue(&t.lookupBuf, b, clockSize)
			}
			if isIOError(err) {
				return false, fmt.Errorf("look up a key in %s: %w", r.files[i].Name(), err)
			}
			if err != nil || len(value) < clockSize {
				continue
			}
			c = binary.BigEndian.Uint64(value)
		}
		if bestFile < 0 || isClockAfter(c, bestClock) {
			bestClock, bestFile = c, i
		}
	}
	return bestFile == r.fileIndex, nil
}

// isClockAfter reports whether kumofs orders clock a after clock b. A clock holds Unix seconds and
// a counter. If the seconds are within maxSkew, the counter decides, because server clocks differ.
func isClockAfter(a, b uint64) bool {
	const maxSkew = 5
	secondsA, secondsB := int64(a>>32), int64(b>>32)
	if d := secondsA - secondsB; d >= maxSkew || d <= -maxSkew {
		return d > 0
	}
	countA, countB := uint32(a), uint32(b)
	const low, high = 1 << 10, 1 << 22 // Bounds for detecting counter wraparound
	hasWrapped := (countA < low && countB > high) || (countB < low && countA > high)
	if hasWrapped {
		return countA < countB
	}
	return countA > countB
}
