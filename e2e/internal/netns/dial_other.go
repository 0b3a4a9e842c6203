//go:build !linux

package netns

import (
	"errors"
	"net"
)

func dialOn(_, _ string) (net.Conn, error) { return nil, errors.ErrUnsupported }
