//go:build amd64 || arm64

package store

import "unsafe"

// PrefetchLines asks the processor for n lines of memory, one at least, and does not wait for them.
// Any address will do: it cannot fault.
//
//go:noescape
func PrefetchLines(at unsafe.Pointer, n int)
