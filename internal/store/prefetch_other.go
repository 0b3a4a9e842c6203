//go:build !amd64 && !arm64

package store

import "unsafe"

// PrefetchLines does nothing on this architecture.
func PrefetchLines(unsafe.Pointer, int) {}
