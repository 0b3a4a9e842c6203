package socket

import (
	"errors"
	"net"
	"syscall"
)

// HasPeerClosed reports whether the other side has closed or reset c, and no input is left. It does not
// block. It returns false for a connection that is not a socket.
func HasPeerClosed(c net.Conn) (isClosed bool) {
	plain, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := plain.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
			isClosed = n == 0 || errors.Is(err, syscall.ECONNRESET)
		})
	}
	return isClosed || err != nil
}
