package restore

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"fmt"

	"unkai/internal/base/scratch"
)

// maxUnsyncedBytes limits the data of one file that only the page cache has. All files of a [Sorter] then have at
// most 64 MiB of such data.
const maxUnsyncedBytes = 256 << 10

// spool stores chunks of bytes in temporary files.
//
// The files hold the values of a backup, but may be on a less protected disk. They therefore have no names, and are
// encrypted with a key that exists only in this process.
type spool struct {
	dir       string
	cipher    cipher.AEAD
	freeSpace func(dir string) (int64, error)
	limit     int64  // The bytes that may still be written
	limitErr  error  // Why the limit is unknown
	sealed    []byte // Reused by appendChunk
}

// spoolFile is a queue of chunks. The zero value is empty.
type spoolFile struct {
	file        *scratch.File
	lengths     []int // Of the unread chunks, as stored
	start, size int64 // The offsets of the first unread chunk, and of the end of the last one
}

func newSpool(dir string) *spool {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // It never fails
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // The key has a valid length
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err) // The block is AES
	}
	return &spool{dir: dir, cipher: aead, freeSpace: readFreeSpace}
}

// resetLimit allows the files to use half of the space that is free now. A node may store its data on the same disk.
func (s *spool) resetLimit() {
	free, err := s.freeSpace(s.dir)
	s.limit, s.limitErr = free/2, err
}

// appendChunk adds a chunk to a file. After an error, the file has only its earlier chunks.
// If a failed fsync has lost one of them, takeChunk fails to authenticate it.
func (s *spool) appendChunk(f *spoolFile, chunk []byte) error {
	if s.limit < int64(len(chunk)) {
		return cmp.Or(s.limitErr, fmt.Errorf(
			"its files have used half of the free space in %s; set TMPDIR to a directory with more", s.dir))
	}
	if f.file == nil {
		file, err := scratch.Create(s.dir, maxUnsyncedBytes)
		if err != nil {
			return err
		}
		f.file = file
	}
	s.sealed = s.cipher.Seal(s.sealed[:0], nil, chunk, nil)
	if _, err := f.file.WriteAt(s.sealed, f.size); err != nil {
		return err
	}
	f.lengths = append(f.lengths, len(s.sealed))
	f.size += int64(len(s.sealed))
	s.limit -= int64(len(s.sealed))
	return nil
}

// takeChunk removes the first chunk of a file, and returns it in a new slice.
func (s *spool) takeChunk(f *spoolFile) ([]byte, error) {
	sealed := make([]byte, f.lengths[0])
	if _, err := f.file.ReadAt(sealed, f.start); err != nil {
		return nil, err
	}
	f.lengths = f.lengths[1:]
	f.start += int64(len(sealed))
	return s.cipher.Open(sealed[:0], nil, sealed, nil)
}

func (f *spoolFile) hasChunks() bool { return len(f.lengths) > 0 }

// close frees the file's space, and leaves the file empty.
func (f *spoolFile) close() {
	f.file.Close()
	*f = spoolFile{}
}
