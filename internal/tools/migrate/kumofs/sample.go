package kumofs

import (
	"bytes"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

// The files of kumofs do not record whether values start with an expiration time or flags, so the operator
// must say so in Options. Wrong options would silently corrupt every value. This file checks them against
// the first records of each file.
//
// A stored key is a hash (hashSize bytes) and the client's key. A stored value is a clock that starts with
// the time of the write (clockSize), unused bytes (metaSize), an optional 4-byte expiration time, optional
// 2-byte flags, and the client's data.

const (
	// sampleSize is the number of records per file that are checked before an import.
	sampleSize = 1000
	// minSample is the number of values below which the check draws no conclusion about the options.
	// A few values could all match a pattern by chance.
	minSample = 5
	// maxTTL is the largest number that kumo-gateway converts from a TTL to a time.
	maxTTL = 30 * 24 * 60 * 60
)

// hashMatches reports whether a stored key starts with its hash: the first bytes of its SHA-1, in an
// order that depends on the server's CPU.
func hashMatches(stored []byte) bool {
	sum := sha1.Sum(stored[hashSize:])
	if bytes.Equal(stored[:hashSize], sum[:hashSize]) {
		return true
	}
	slices.Reverse(sum[:hashSize])
	return bytes.Equal(stored[:hashSize], sum[:hashSize])
}

// isImpossibleExpiry reports whether an expiration time is before 2000, long before kumofs existed.
func isImpossibleExpiry(seconds uint32) bool { return seconds != 0 && seconds < 946684800 }

// sample counts what the first records of a file look like under the given options.
type sample struct {
	records     int
	hashed      int // Records whose key starts with its hash, as kumofs writes it
	values      int // Of those, the ones with the prefix and a value; the counts below are of these
	badExpiry   int // The value does not start with a plausible expiration time
	textAsFlags int // The value has text, or nothing, in place of the flags
	binaryStart int // What remains starts like flags or an expiration time that were not removed
}

// checkSample returns an error if a file is not from kumofs, or if the options would cut bytes off
// its values. It returns a warning if an option seems to be missing.
func checkSample(t *table, opts Options) (warning string, err error) {
	var s sample
	for offset := t.firstOffset; s.records < sampleSize; s.records++ {
		b, _, err := t.nextRecord(offset) // Skips corrupt bytes, whose number does not matter here
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = s.addRecord(t, b, opts)
		}
		if err != nil && !errors.Is(err, errCorrupt) { // Only addRecord returns errCorrupt, so b is valid
			return "", err
		}
		offset = b.offset + b.size
	}
	isTypical := func(n int) bool { return s.values >= minSample && 10*n >= 9*s.values } // At least 90 %
	switch {
	case s.records > 0 && s.hashed == 0:
		return "", errors.New(
			"not a kumofs file: it is a Tokyo Cabinet database, but its keys do not start with their hash")
	case isTypical(s.badExpiry):
		return "", errors.New(
			"the values do not start with expiration times: omit --expire, because kumo-gateway did not run with -E")
	case isTypical(s.textAsFlags):
		return "", errors.New("the values have text where --flags expects client flags: check --flags and --expire against -F and -E of kumo-gateway")
	case isTypical(s.binaryStart) && (!opts.HasFlags || !opts.HasExpiry):
		return "most values start with binary data. If kumo-gateway ran with -F or -E, pass --flags or --expire.", nil
	}
	return "", nil
}

// addRecord counts the signs that a record does not match opts, such as text where the expiration
// time or flags should be. It ignores records that kumofs did not write. It fails on a read
// error, and returns errCorrupt for a record that it cannot read or decompress.
func (s *sample) addRecord(t *table, b block, opts Options) error {
	if b.keyLen <= hashSize || b.keyLen > maxKeyLen {
		return nil
	}
	key, err := t.scanBuf.readAt(b.keyOffset, b.keyLen)
	if err != nil || !hashMatches(key) {
		return err
	}
	s.hashed++
	if !bytes.HasPrefix(key[hashSize:], []byte(opts.Prefix)) {
		return nil // Written by another gateway, which may have had other options
	}
	value, err := t.readValue(&t.scanBuf, b, clockSize+metaSize+8) // 8 covers the time, the flags and some data
	if err != nil || len(value) < clockSize+metaSize {
		return err
	}
	s.values++
	writtenAt, data := binary.BigEndian.Uint32(value), value[clockSize+metaSize:]
	if opts.HasExpiry {
		if len(data) < 4 {
			s.badExpiry++
			return nil
		}
		// A valid expiration time can look like text, but it is usually within maxTTL of the write.
		expiry := binary.BigEndian.Uint32(data)
		looksLikeText := isText(data[:4]) && expiry-writtenAt > maxTTL
		if isImpossibleExpiry(expiry) || looksLikeText {
			s.badExpiry++
		}
		data = data[4:]
	}
	if opts.HasFlags {
		if len(data) < 2 || isText(data[:2]) {
			s.textAsFlags++
			return nil
		}
		data = data[2:]
	}
	startsWithExpiry := len(data) >= 4 && binary.BigEndian.Uint32(data)-writtenAt <= maxTTL
	if startsWithExpiry || !isText(data[:min(len(data), 2)]) {
		s.binaryStart++
	}
	return nil
}

func isText(b []byte) bool {
	return !slices.ContainsFunc(b, func(c byte) bool { return c < ' ' || c > '~' })
}
