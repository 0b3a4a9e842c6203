//go:build unix

package memory

import "golang.org/x/sys/unix"

// The page pool (pool.go) gets its memory from these functions. It lies outside the Go heap, so the garbage
// collector neither scans nor counts it.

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
