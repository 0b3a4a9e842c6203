//go:build !linux

package bench

import "net"

// newDriver returns the portable driver, because only Linux has epoll (driver_linux.go).
// A driver does the network I/O for the connections of one worker.
func newDriver(w *worker, conns []net.Conn) (driver, error) { return newGoroutineDriver(w, conns), nil }
