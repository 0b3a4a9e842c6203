//go:build !unix

package disk

// mapArena allocates n zeroed bytes for the record cache. Without mmap, they are on the Go heap.
func mapArena(n int) ([]byte, error) { return make([]byte, n), nil }

func unmapArena([]byte) error { return nil }
