package datadir

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

// reserveFile only occupies disk space. Replacing a file needs free space, and must work even if
// other programs have filled the disk. Each successful Save refills the reserve.
const reserveFile = "reserve"

// minReserve is several times the size of the files of a cluster with a thousand buckets.
const minReserve = 1 << 20

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// releaseReserve shrinks the reserve enough for a file of n bytes. It reports whether it freed any
// space.
func releaseReserve(dir string, n int) bool {
	const blockSize = 4 << 10 // The usual file system block size
	path := filepath.Join(dir, reserveFile)
	s, err := os.Stat(path)
	if err != nil || s.Size() == 0 {
		return false
	}
	blocks := n/blockSize + 2 // the file rounded up, and one to spare
	return os.Truncate(path, max(0, s.Size()-int64(blocks)*blockSize)) == nil
}

// refillReserve grows the reserve to the size needed for files of n bytes. It ignores errors,
// because the disk may be full.
func refillReserve(dir string, n int) {
	path := filepath.Join(dir, reserveFile)
	want := int64(max(minReserve, 4*n))
	if s, err := os.Stat(path); err == nil && s.Size() >= want {
		return
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }()
	s, err := f.Stat()
	if err != nil {
		return
	}
	// Write random bytes, because a file system may not allocate blocks for zeros.
	filler := make([]byte, max(0, want-s.Size()))
	_, _ = rand.Read(filler) // It never fails
	_, _ = f.Write(filler)
}
