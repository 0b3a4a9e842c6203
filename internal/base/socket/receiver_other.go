//go:build !linux || !(amd64 || arm64)

package socket

import (
	"net"
	"syscall"
)

// These platforms use no raw system calls. NewReceiver and NewSender return nil, so callers use the
// connection's own Read and Write.

type recvState struct{}

func enableTCPInq(*net.TCPConn) (syscall.RawConn, bool) { return nil, false }

func (*recvState) recvNonblocking(uintptr, []byte) (int, bool, error) {
	return 0, false, syscall.EAGAIN
}

const canWriteRaw = false

func writeNonblocking(uintptr, []byte) int { return 0 }
