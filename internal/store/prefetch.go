package store

import "unsafe"

const (
	// CacheLine is how many bytes a processor fetches from memory together.
	CacheLine = 64
	// RecordLines is how many of those most small records touch.
	RecordLines = 4
)

// PrefetchLine is PrefetchLines for one.
func PrefetchLine(at unsafe.Pointer) { PrefetchLines(at, 1) }
