package socket

import "golang.org/x/sys/unix"

// pollHalfClosed is the poll event for a peer that has stopped sending.
const pollHalfClosed = unix.POLLRDHUP

// countUnsent returns the bytes in a socket's send queue.
func countUnsent(fd int) (int, error) { return unix.IoctlGetInt(fd, unix.SIOCOUTQ) }

func setCork(fd int, isCorked bool) {
	value := 0
	if isCorked {
		value = 1
	}
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_CORK, value) // It fails on a Unix socket
}
