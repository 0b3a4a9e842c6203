package store

import "unsafe"

const (
	// CacheLineSize is how many bytes a processor fetches from memory together.
	CacheLineSize = 64
	// RecordCacheLines is how many of those most small records touch.
	RecordCacheLines = 4
)

// PrefetchLine is PrefetchLines for one.
func PrefetchLine(at unsafe.Pointer) { PrefetchLines(at, 1) }
