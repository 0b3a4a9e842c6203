package store

import "unsafe"

const (
	// CacheLineSize is the size of a CPU cache line, in bytes.
	CacheLineSize = 64
	// RecordCacheLines is the number of cache lines that a typical small record spans.
	RecordCacheLines = 4
)

// PrefetchLine prefetches a single cache line.
func PrefetchLine(at unsafe.Pointer) { PrefetchLines(at, 1) }
