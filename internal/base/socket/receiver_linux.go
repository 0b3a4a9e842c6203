//go:build linux && (amd64 || arm64)

package socket

import (
	"net"
	"syscall"
	"unsafe"
)

// This file holds the raw system calls of Receiver and Sender. With the socket option TCP_INQ, each recvmsg
// also returns the number of bytes that are still queued. Receiver can then omit the read that would only
// return EAGAIN.

// recvState holds the arguments of recvmsg, including space for the TCP_INQ control message.
type recvState struct {
	msg  syscall.Msghdr
	iov  syscall.Iovec
	cmsg struct {
		syscall.Cmsghdr
		queued int32
		_      int32
	}
}

// tcpInq is TCP_INQ from linux/tcp.h: both the socket option and the type of its control message.
const tcpInq = 36

// enableTCPInq sets TCP_INQ on c and reports whether that succeeded.
func enableTCPInq(c *net.TCPConn) (syscall.RawConn, bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, false
	}
	var optErr error
	err = raw.Control(func(fd uintptr) { optErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpInq, 1) })
	return raw, err == nil && optErr == nil
}

// recvNonblocking reads available input into b. more is true if input or EOF may be pending.
func (r *recvState) recvNonblocking(fd uintptr, b []byte) (n int, more bool, err error) {
	r.iov.Base = &b[0]
	r.iov.SetLen(len(b))
	r.msg.Iov, r.msg.Iovlen = &r.iov, 1
	r.msg.Control = (*byte)(unsafe.Pointer(&r.cmsg))
	r.msg.SetControllen(int(unsafe.Sizeof(r.cmsg)))
	r.cmsg.Type = 0
	// The descriptor is non-blocking, so the scheduler need not be notified.
	got, _, errno := syscall.RawSyscall(syscall.SYS_RECVMSG, fd, uintptr(unsafe.Pointer(&r.msg)), 0)
	r.iov.Base = nil
	if errno != 0 {
		return 0, false, errno
	}
	annotateRead(fd)
	hasQueueLength := r.cmsg.Level == syscall.IPPROTO_TCP && r.cmsg.Type == tcpInq
	return int(got), !hasQueueLength || r.cmsg.queued != 0, nil
}

// canWriteRaw means that writeNonblocking works on this platform.
const canWriteRaw = true

// writeNonblocking returns the number of bytes written, which is 0 after any error.
func writeNonblocking(fd uintptr, b []byte) int {
	annotateWrite(fd)
	n, _, errno := syscall.RawSyscall(syscall.SYS_WRITE, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	if errno != 0 {
		return 0
	}
	return int(n)
}
