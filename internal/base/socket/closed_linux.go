package socket

import "golang.org/x/sys/unix"

const pollHalfClosed = unix.POLLRDHUP

func countUnsent(fd int) (int, error) { return unix.IoctlGetInt(fd, unix.SIOCOUTQ) }
