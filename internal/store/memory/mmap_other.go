//go:build !unix

package memory

// The page pool (pool.go) gets its memory from these functions on systems without mmap.

// mapMemory allocates n pointer-free bytes on the Go heap.
func mapMemory(n int) ([]byte, error) { return make([]byte, n), nil }

// releaseToOS returns false, because heap memory cannot be released in part.
func releaseToOS([]byte) bool { return false }

// unmapMemory leaves the memory to the garbage collector.
func unmapMemory([]byte) error { return nil }
