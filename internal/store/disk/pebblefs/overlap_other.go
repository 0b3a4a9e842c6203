//go:build !linux

package pebblefs

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OverlapFS passes every call to FS, because this system has no non-blocking file reads. On Linux it lets
// concurrent reads wait for the device together (overlap_linux.go).
type OverlapFS struct {
	vfs.FS
	// DeviceReads is never incremented on this system.
	DeviceReads *atomic.Int64
}

func (o OverlapFS) Unwrap() vfs.FS { return o.FS }
