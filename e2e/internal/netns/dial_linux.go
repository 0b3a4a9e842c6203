package netns

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// dialOn connects from a network namespace to an IP address and port.
func dialOn(namespace, addr string) (net.Conn, error) {
	// The thread must return to its namespace. If it exited instead, so would the servers that it has started.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer func() { _ = own.Close() }() // only read
	other, err := os.Open(filepath.Join("/run/netns", namespace))
	if err != nil {
		return nil, err
	}
	defer func() { _ = other.Close() }() // only read
	if err := unix.Setns(int(other.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	c, err := net.Dial("tcp", addr)
	return c, errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}
