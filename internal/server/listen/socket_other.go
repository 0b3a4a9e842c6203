//go:build !linux

package listen

import (
	"net"
	"time"
)

// readQueueTime returns 0, because only Linux reports the age of a connection.
// The listener then cannot detect overload from the wait in its accept queue (pacing.go).
func readQueueTime(*net.TCPConn) time.Duration { return 0 }

// inheritKeepAlive leaves the keep-alive options to package net.
func inheritKeepAlive(*net.ListenConfig) {}
