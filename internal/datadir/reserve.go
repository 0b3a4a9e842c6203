package datadir

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
)

// reserveFile holds nothing but room: to replace a file takes some, and a node has to do so
// when others have filled its disk. What is missing of it is taken back with the next file that
// is saved.
const reserveFile = "reserve"

// leastReserve is enough for the files of a cluster of a thousand buckets, several times.
const leastReserve = 1 << 20

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// give gives up as much of the reserve as n bytes take, and reports whether there was any.
func give(dir string, n int) bool {
	const blocks = 4 << 10
	path := filepath.Join(dir, reserveFile)
	s, err := os.Stat(path)
	if err != nil || s.Size() == 0 {
		return false
	}
	return os.Truncate(path, max(0, s.Size()-int64(n/blocks+2)*blocks)) == nil
}

// take takes back what is missing where files of n bytes are saved. It may well be that there is
// no room.
func take(dir string, n int) {
	path := filepath.Join(dir, reserveFile)
	want := int64(max(leastReserve, 4*n))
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
	// Not zeros: a file system may have no blocks for them.
	part := make([]byte, max(0, want-s.Size()))
	for i := range part {
		part[i] = byte(rand.Uint32())
	}
	_, _ = f.Write(part)
}
