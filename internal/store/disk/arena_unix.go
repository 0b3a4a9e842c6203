//go:build unix

package disk

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// mapArena allocates n zeroed bytes outside the Go heap. The garbage collector neither scans nor
// counts them, and the OS commits pages only on first use.
func mapArena(n int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("allocating %d bytes of memory: %w", n, err)
	}
	return b, nil
}

func unmapArena(b []byte) error { return unix.Munmap(b) }
