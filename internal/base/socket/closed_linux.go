package socket

import "golang.org/x/sys/unix"

const pollHalfClosed = unix.POLLRDHUP
