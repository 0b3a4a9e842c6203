//go:build unix

package memory

import "golang.org/x/sys/unix"

// mapMemory maps n bytes of anonymous memory. Untouched pages use no physical memory.
func mapMemory(n int) ([]byte, error) {
	m, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, mapFlags)
	if err == nil {
		adviseHugePages(m)
	}
	return m, err
}

// releaseToOS lets the OS reclaim m until it is touched again, and reports success.
func releaseToOS(m []byte) bool { return unix.Madvise(m, unix.MADV_DONTNEED) == nil }

func unmapMemory(m []byte) error { return unix.Munmap(m) }
