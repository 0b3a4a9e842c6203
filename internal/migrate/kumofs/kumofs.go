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

	"unkai"
	"unkai/internal/migrate/records"
)

const (
	hashSize  = 8 // before each key
	clockSize = 8 // before each value, and all that is left of a deleted one
	metaSize  = 2 // behind it, and not used
	maxKey    = 1 << 20
	maxValue  = unkai.MaxValueLen + 64
)

// Options are the settings of kumo-gateway, which the files do not record.
type Options struct {
	// HasFlags and Expire: the gateway stored client flags and expiration times with each value (-F and -E).
	HasFlags, HasExpiry bool
	// Prefix is the gateway's key prefix (-k). It is removed from each key.
	Prefix string
}

// Counts describe the records that Read skipped.
type Counts struct {
	Deleted      int64 // the last change was a delete
	Superseded   int64 // another file has the same or a newer version
	Mismatched   int64 // not a kumofs record, or it does not match the Options
	NoPrefix     int64 // those of Unlike that lack the prefix
	CorruptBytes int64 // bytes that could not be read
}

// Reader reads the files of several servers, which have replicas of the same keys.
type Reader struct {
	o      Options
	files  []*os.File
	tables []*table
	file   int // that is read now
	at     int64
	done   int64 // records
	Counts Counts
	// Warning, if not empty, says that the values suggest other Options.
	Warning string
}

// Open opens the files and checks a sample of each against the options.
func Open(paths []string, o Options) (r *Reader, err error) {
	r = &Reader{o: o}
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
		warning, err := checkSample(t, o)
		if err != nil {
			return r, fmt.Errorf("%s: %w", path, err)
		}
		r.Warning = cmp.Or(r.Warning, warning)
		r.tables = append(r.tables, t)
		r.Counts.CorruptBytes += t.missing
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
func (r *Reader) Progress() (done, all int64) {
	for _, t := range r.tables {
		all += max(0, t.records)
	}
	return r.done, max(all, r.done)
}

// Read returns the next item, or io.EOF. The caller owns the record.
func (r *Reader) Read() (*records.Record, error) {
	for r.file < len(r.tables) {
		t := r.tables[r.file]
		b, damaged, err := t.next(max(r.at, t.first))
		r.Counts.CorruptBytes += damaged
		if errors.Is(err, io.EOF) {
			r.file, r.at = r.file+1, 0
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.files[r.file].Name(), err)
		}
		r.at = b.at + b.size
		r.done++
		rec, err := r.record(t, b)
		switch {
		case errors.Is(err, errDamaged):
			r.Counts.CorruptBytes += b.size
		case err != nil:
			return nil, fmt.Errorf("%s: %w", r.files[r.file].Name(), err)
		case rec != nil:
			return rec, nil
		}
	}
	return nil, io.EOF
}

// record decodes a block. It returns nil for a block that it counted as skipped.
func (r *Reader) record(t *table, b block) (*records.Record, error) {
	if b.keyLen <= hashSize || b.keyLen > maxKey || b.valueLen < clockSize && !t.deflate {
		r.Counts.Mismatched++
		return nil, nil
	}
	raw, err := t.ahead.read(b.key, b.keyLen)
	if err != nil {
		return nil, err
	}
	raw = append([]byte(nil), raw...)
	if !hashMatches(raw) {
		r.Counts.Mismatched++
		return nil, nil
	}
	key, ours := strings.CutPrefix(string(raw[hashSize:]), r.o.Prefix)
	if !ours {
		r.Counts.NoPrefix++
		r.Counts.Mismatched++
		return nil, nil
	}
	value, err := t.value(&t.ahead, b, maxValue)
	if err != nil {
		return nil, err
	}
	if len(value) < clockSize || len(value) >= maxValue { // the latter was truncated
		r.Counts.Mismatched++
		return nil, nil
	}
	if !r.newest(raw, binary.BigEndian.Uint64(value)) {
		r.Counts.Superseded++
		return nil, nil
	}
	if len(value) < clockSize+metaSize {
		r.Counts.Deleted++
		return nil, nil
	}
	rec := &records.Record{Key: []byte(key)}
	value = value[clockSize+metaSize:]
	if r.o.HasExpiry {
		if len(value) < 4 || impossibleExpiry(binary.BigEndian.Uint32(value)) {
			r.Counts.Mismatched++
			return nil, nil
		}
		rec.Expiry = int64(binary.BigEndian.Uint32(value)) * 1000
		value = value[4:]
	}
	if r.o.HasFlags {
		if len(value) < 2 {
			r.Counts.Mismatched++
			return nil, nil
		}
		rec.Flags = uint32(binary.BigEndian.Uint16(value))
		value = value[2:]
	}
	rec.Value = append([]byte{}, value...)
	return rec, nil
}

// newest reports whether the file that is read now has the last change of a key. Each key has one
// such file: kumofs' order of changes has circles, so all are compared in the order of the files.
func (r *Reader) newest(key []byte, clock uint64) bool {
	best, at := uint64(0), -1
	for i, t := range r.tables {
		c := clock
		if i != r.file {
			b, found, err := t.find(key)
			if err != nil || !found {
				continue // what is damaged there is read here
			}
			value, err := t.value(&t.close, b, clockSize)
			if err != nil || len(value) < clockSize {
				continue
			}
			c = binary.BigEndian.Uint64(value)
		}
		if at < 0 || later(c, best) {
			best, at = c, i
		}
	}
	return at == r.file
}

// later reports whether a is the time of a later change than b, as kumofs has it: by a counter
// where the seconds are close to each other, since clocks are not the same everywhere.
func later(a, b uint64) bool {
	const close = 5
	secondsA, secondsB := int64(a>>32), int64(b>>32)
	if d := secondsA - secondsB; d >= close || d <= -close {
		return d > 0
	}
	countA, countB := uint32(a), uint32(b)
	const low, high = 1 << 10, 1 << 22 // one of them has begun anew
	if countA < low && countB > high || countB < low && countA > high {
		return countA < countB
	}
	return countA > countB
}
