//go:build !cgo || !linux

package resources

// limitMallocOverhead does nothing, because only glibc's allocator needs tuning.
func limitMallocOverhead() {}
