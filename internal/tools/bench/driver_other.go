//go:build !linux

package bench

import "net"

// newDriver returns the portable driver, because only Linux has epoll (driver_linux.go).
func newDriver(w *worker, conns []net.Conn) (driver, error) { return newGoroutineDriver(w, conns), nil }
