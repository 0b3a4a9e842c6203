package socket

import "golang.org/x/sys/unix"

// pollHalfClosed is the poll event for a peer that has stopped sending.
const pollHalfClosed = unix.POLLHUP

// countUnsent returns the bytes in a socket's send queue.
func countUnsent(fd int) (int, error) { return unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_NWRITE) }

func setCork(int, bool) {}
