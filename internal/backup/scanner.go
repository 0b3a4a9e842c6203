package backup

import (
	"bufio"
	"errors"
	"io"
	"os"

	"unkai/internal/core/kv"
)

// errMustRewrite means that an update cannot build on a part's files. They are missing or corrupt, have Gaps, or
// are not in hash order.
var errMustRewrite = errors.New("the part's files cannot be read in hash order")

// partScanner returns the same keys of a part as an Iterator, but in hash order. It reads all of the part's files
// side by side, and holds one frame of each. It verifies every byte, and salvages nothing: its only errors are
// io.EOF and errMustRewrite.
type partScanner struct {
	files    []*fileScanner // Newest first
	returned *fileScanner   // Its current key belongs to the caller until the next call
	// hasHiddenKeys reports that the scanner has skipped a key that a newer file replaces.
	hasHiddenKeys bool
}

// fileScanner steps through the ranges and keys of one file.
type fileScanner struct {
	file   *os.File
	reader *Reader
	hashes Range // Of the part

	// The current entry is key, or nextRange if key is nil. position is its first hash.
	key       *kv.Listed
	nextRange Range
	position  uint64
	ended     bool

	// The ranges before the current entry replace the keys of older files up to the hash replacesUpTo.
	hasRange     bool
	replacesUpTo uint64
}

// errAtRange makes Reader.Next return after a range frame.
var errAtRange = errors.New("a range starts")

// openScanner opens a part's files. The caller must close the scanner, even after an error.
func (d *Directory) openScanner(part int, files []manifestEntry) (*partScanner, error) {
	s := new(partScanner)
	if len(files) == 0 || d.Manifest.Reconstructed {
		return s, errMustRewrite
	}
	for _, entry := range files {
		lacksChecksums := entry.ID == 0 // Formats 1 and 2 do not detect a missing frame
		if lacksChecksums || entry.Problem != "" {
			return s, errMustRewrite
		}
		file, err := os.Open(d.pathOf(entry.Name))
		if err != nil {
			return s, errMustRewrite
		}
		f := &fileScanner{file: file, hashes: partRange(part, d.Manifest.Parts)}
		s.files = append(s.files, f)
		f.reader, err = NewReader(bufio.NewReader(file))
		if err != nil || d.Manifest.checkHeader(part, entry, &f.reader.Header) != nil {
			return s, errMustRewrite
		}
		f.reader.reusesKey = true
		f.reader.OnRange = func(r Range) error {
			f.nextRange = r
			return errAtRange
		}
		if err := f.advance(); err != nil {
			return s, err
		}
	}
	return s, nil
}

func (s *partScanner) close() {
	for _, f := range s.files {
		_ = f.file.Close() // only read
	}
}

// next returns the next key, which is valid until the following call.
func (s *partScanner) next() (*kv.Listed, error) {
	for {
		if s.returned != nil {
			if err := s.returned.advance(); err != nil {
				return nil, err
			}
		}
		first := s.findFirst()
		if first < 0 {
			s.returned = nil
			return nil, io.EOF
		}
		f := s.files[first]
		s.returned = f
		switch {
		case f.key == nil:
			f.hasRange = true
			f.replacesUpTo = max(f.replacesUpTo, f.nextRange.Last)
		case isReplacedBy(s.files[:first], f.position):
			s.hasHiddenKeys = true
		default:
			return f.key, nil
		}
	}
}

// findFirst returns the index of the file with the lowest position, or -1 at the end. The newest file wins a tie,
// so its ranges take effect before the older keys that they replace.
func (s *partScanner) findFirst() int {
	first := -1
	for i, f := range s.files {
		if !f.ended && (first < 0 || f.position < s.files[first].position) {
			first = i
		}
	}
	return first
}

func isReplacedBy(newer []*fileScanner, hash uint64) bool {
	for _, f := range newer {
		if f.hasRange && hash <= f.replacesUpTo {
			return true
		}
	}
	return false
}

// advance moves to the file's next entry.
func (f *fileScanner) advance() (err error) {
	previous := f.position
	f.key, err = f.reader.Next()
	switch {
	case errors.Is(err, io.EOF):
		f.ended = true
		if !f.reader.frames.isAtEnd() {
			return errMustRewrite
		}
		return nil
	case errors.Is(err, errAtRange):
		f.position = f.nextRange.First
	case err != nil || f.reader.IsChange: // Up to 0.7.0, individually changed keys precede the ranges
		return errMustRewrite
	default:
		f.position = f.key.Hash
	}
	if f.position < previous || !f.hashes.Contains(f.position) {
		return errMustRewrite
	}
	return nil
}
