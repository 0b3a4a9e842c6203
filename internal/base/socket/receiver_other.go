//go:build !linux || !(amd64 || arm64)

package socket

import (
	"net"
	"syscall"
)

type recvState struct{}

func enableTCPInq(*net.TCPConn) (syscall.RawConn, bool) { return nil, false }

func (*recvState) recvNonblocking(uintptr, []byte) (int, bool, error) {
	return 0, false, syscall.EAGAIN
}

const canWriteRaw = false

func writeNonblocking(uintptr, []byte) int { return 0 }
