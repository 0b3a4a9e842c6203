//go:build !linux && !darwin

package socket

import (
	"errors"

	"golang.org/x/sys/unix"
)

// pollHalfClosed is the poll event for a peer that has stopped sending.
const pollHalfClosed = unix.POLLHUP

// countUnsent cannot measure a socket's send queue on these systems.
func countUnsent(int) (int, error) { return 0, errors.ErrUnsupported }

func setCork(int, bool) {}
