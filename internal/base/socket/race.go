//go:build race && linux && (amd64 || arm64)

package socket

import "syscall"

// annotateRead gives the race detector the happens-before edge from sender to receiver that
// syscall.Read records and a raw system call does not.
func annotateRead(fd uintptr) { _, _ = syscall.Read(int(fd), []byte{}) }

// annotateWrite records the sending side of that edge.
func annotateWrite(fd uintptr) { _, _ = syscall.Write(int(fd), []byte{}) }
