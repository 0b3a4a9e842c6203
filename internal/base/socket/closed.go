package socket

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file inspects a socket without reading from it. A server uses it to learn whether a client has gone,
// and how much output the client has yet to receive. A TLS connection does not count as a socket, so the
// caller must pass the underlying connection.

// PeerState describes the other side of a connection.
type PeerState int

// A peer that has closed its socket is HalfClosed until it receives more data.
const (
	Open       PeerState = iota
	HalfClosed           // It sends nothing more, but may still read
	Closed
)

// CheckPeer does not block, and sees a close behind unread input. A connection that is not a socket is Open.
func CheckPeer(c net.Conn) PeerState {
	fds := []unix.PollFd{{Events: pollHalfClosed}}
	err := control(c, func(fd uintptr) {
		fds[0].Fd = int32(fd)
		_, _ = unix.Poll(fds, 0) // After an error, there are no events
	})
	// poll also reports events that were not requested, but only for a hangup or an error.
	switch {
	case err != nil, fds[0].Revents&^pollHalfClosed != 0:
		return Closed
	case fds[0].Revents != 0:
		return HalfClosed
	}
	return Open
}

// CountUnsent returns the bytes that the peer has yet to receive. A connection that is not a socket has none.
func CountUnsent(c net.Conn) (n int, err error) {
	controlErr := control(c, func(fd uintptr) { n, err = countUnsent(int(fd)) })
	return n, errors.Join(controlErr, err)
}

// SetCork makes a TCP socket hold back a partial segment until it is uncorked or closed, or for about 200 ms. It has an
// effect only on Linux.
func SetCork(c net.Conn, isCorked bool) {
	_ = control(c, func(fd uintptr) { setCork(int(fd), isCorked) }) // The next write fails too
}

// control calls f if c is a socket.
func control(c net.Conn, f func(fd uintptr)) error {
	plain, ok := c.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := plain.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}
