//go:build unix

package disk

import (
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fileMapping is a shared memory mapping of the start of a file.
type fileMapping []byte

// mapFile returns nil if the file cannot be mapped.
func mapFile(f vfs.File, size int) fileMapping {
	if f.Fd() == vfs.InvalidFd {
		return nil
	}
	m, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return nil
	}
	return m
}

// tryFill fills the mapping with copies of data, in order. It returns false after a memory fault,
// which a truncated file, an I/O error or a full copy-on-write file system can cause.
func (m fileMapping) tryFill(data []byte) (ok bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _ = recover() }()
	for part := range slices.Chunk(m, len(data)) {
		copy(part, data)
	}
	return m != nil
}

func (m fileMapping) close() error {
	if m == nil {
		return nil
	}
	return syscall.Munmap(m)
}
