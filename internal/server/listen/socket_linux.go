package listen

import (
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// readQueueTime returns how long a new connection has waited in the accept queue, or 0 if that is unknown.
// The listener treats long waits as a sign of overload (pacing.go).
func readQueueTime(conn *net.TCPConn) time.Duration {
	var info *unix.TCPInfo
	err := controlSocket(conn, func(fd int) (err error) {
		info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err
	})
	if err != nil {
		return 0
	}
	return time.Duration(info.Last_data_sent) * time.Millisecond // It counts from the handshake
}

// inheritKeepAlive sets Go's default keep-alive options on the listening socket. Its connections inherit
// them, which saves four system calls each.
func inheritKeepAlive(config *net.ListenConfig) {
	const seconds, probes = 15, 9
	config.KeepAlive = -1
	config.Control = func(_, _ string, raw syscall.RawConn) error {
		return controlRaw(raw, func(fd int) error {
			return errors.Join(
				unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
				unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, seconds),
				unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, seconds),
				unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, probes),
			)
		})
	}
}
