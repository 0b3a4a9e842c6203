//go:build amd64 || arm64

package store

import "unsafe"

// PrefetchLines asks the CPU to load n cache lines, at least one, and does not wait for them. It
// cannot fault, so any address is safe.
//
//go:noescape
func PrefetchLines(at unsafe.Pointer, n int)
