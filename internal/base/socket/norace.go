//go:build !race && linux && (amd64 || arm64)

package socket

func annotateRead(uintptr) {}

func annotateWrite(uintptr) {}
