//go:build !race && linux && (amd64 || arm64)

package socket

// Without the race detector, raw system calls need no annotations. See race.go.

func annotateRead(uintptr) {}

func annotateWrite(uintptr) {}
