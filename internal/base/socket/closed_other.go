//go:build !linux && !darwin

package socket

import (
	"errors"

	"golang.org/x/sys/unix"
)

const pollHalfClosed = unix.POLLHUP

func countUnsent(int) (int, error) { return 0, errors.ErrUnsupported }
