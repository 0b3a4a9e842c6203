package socket

import "golang.org/x/sys/unix"

const pollHalfClosed = unix.POLLHUP

func countUnsent(fd int) (int, error) { return unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_NWRITE) }
